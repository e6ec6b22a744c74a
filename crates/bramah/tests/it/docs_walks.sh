# The walks of docs_walks.rs: one function for each page, which runs its blocks and does what the prose between them says.
# The shell has a network of its own, and the page's blocks are the files blocks/LANGUAGE-NUMBER.
set -eo pipefail
ip link set lo up
for machine in 1 2 3 4; do ip address add 10.0.0.$machine/32 dev lo; done
mkdir -p etc/bramah var/lib/{1,2,3,4} var/log/bramah var/tmp mnt/backups
MEMBERS=1=10.0.0.1:7502/10.0.0.1:7501,2=10.0.0.2:7502/10.0.0.2:7501,3=10.0.0.3:7502/10.0.0.3:7501

wait_until() {
    local end=$((SECONDS + 60))
    until "$@" >attempt 2>&1; do
        ((SECONDS < end)) || { echo "not within 60 s: $*"; cat attempt; return 1; }
        sleep 0.1
    done
}

# Commands that serve would each have a terminal of their own.
bramah() {
    case $1 in
    server | dev | proxy | agent) command bramah "$@" & ;;
    *) command bramah "$@" ;;
    esac
}

# Prints a block for machine $MACHINE, with its folders below the current one. `…` stands for $OTHER_FLAGS.
block() {
    touch "blocks/$1.used"
    local machine=${MACHINE:-1}
    sed -E "s#/var/lib/#/var/lib/$machine/#g; s#( |\")/(etc|var|mnt)/#\1$PWD/\2/#g" "blocks/$1" |
        sed "s#0\.0\.0\.0:#10.0.0.$machine:#g; s#…#$OTHER_FLAGS#; s#^sudo ##"
}

run() { eval "$(block "$1")"; }

# For a block of which only the commands are real, and the output is an example.
run_commands() { eval "$(block "$1" | sed -n 's/^\$ //p')"; }

needs() {
    for program; do
        command -v "$program" >/dev/null || { echo "LEFT OUT: $program is not installed"; exit 77; }
    done
}

settings_of() {
    printf 'cell = "west"\nreplica = %s\ndata = "%s"\nbootstrap = true\nmembers = "%s"\n' "$1" "$PWD/var/lib/$1/bramah" "$MEMBERS"
    cat
    printf '[clients]\nlisten = "10.0.0.%s:7501"\n[peers]\nlisten = "10.0.0.%s:7502"\n' "$1" "$1"
}

# Starts these replicas, with the further settings in the variable SETTINGS.
start() {
    for replica; do
        settings_of "$replica" <<<"$SETTINGS" >"etc/$replica.toml"
        bramah server --config "etc/$replica.toml"
    done
    export BRAMAH_ADDRESSES=10.0.0.1:7501,10.0.0.2:7501,10.0.0.3:7501
}

start_alone() {
    MEMBERS=${MEMBERS%%,*}
    start 1
    BRAMAH_ADDRESSES=10.0.0.1:7501
    wait_until serves
}

# Starts these replicas from the folders of `bramah init --cell west`, with their data where the systemd unit has it.
start_closed() {
    for machine; do
        STATE_DIRECTORY=$PWD/var/lib/$machine/bramah bramah server --config "west/10.0.0.$machine/bramah.toml"
    done
    . west/admin/env
}

stop_all() {
    kill -KILL $(jobs -p) || true
    wait || true
}

# Stops the command that was started last.
stop_last() {
    kill $!
    wait $! || true
}

is_healthy() { bramah status --check --timeout 2s; }

serves() { bramah ls / --timeout 2s "$@"; }

# Registers an instance of the service `web`. Any HTTP server will do, such as the replica.
register_web() {
    bramah service register web web-1 --address 10.0.0.1 --port 7501 --tag v2
}

walk_getting_started() {
    run sh-1
    wait_until is_healthy
    stop_last
    run sh-3
    wait_until is_healthy
}

# Prints the status of a request to a cell from `bramah init`.
status_of() { curl --silent --output /dev/null --write-out '%{http_code}' --cacert west/admin/ca.pem "$@"; }

walk_operating() {
    run sh-1
    run sh-2
    # One folder is copied elsewhere, and one runs with the variables that systemd sets.
    cp -r west/10.0.0.2 "a copy"
    bramah server --config "a copy/bramah.toml"
    local second=$!
    STATE_DIRECTORY=$PWD/var/lib/3 LOGS_DIRECTORY=$PWD/var/log/bramah bramah server --config west/10.0.0.3/bramah.toml
    wait_until run sh-3
    ls -d "a copy"/{data,backups,audit.log} var/lib/3/{data,backups} var/log/bramah/audit.log
    wait_until eval "bramah status | grep 'newest backup'"
    bramah acl audit prometheus | grep 'may do nothing'
    [[ $(status_of https://10.0.0.1:7501/metrics) == 401 ]]
    [[ $(status_of --oauth2-bearer "$(cat west/admin/prometheus/prometheus.token)" https://10.0.0.1:7501/metrics) == 200 ]]

    run sh-4
    run sh-5
    # `cargo xtask conformance` tests etcdctl.
    put() { status_of --cert patroni.pem https://10.0.0.1:2379/v3/kv/put --data "{\"key\": \"$(printf "$1" | base64)\"}"; }
    etcdctl() { [[ $(put /service/a) == 200 && $(put /other) == 403 ]]; }
    run sh-6
    # At all addresses, the agent is also beside each replica.
    echo 'client_addr = "0.0.0.0"' >agent.hcl
    eval "$(block sh-7 | sed 's/$OPTIONS/& --consul-config agent.hcl/')"
    wait_until curl --fail -X PUT "127.0.0.1:8500/v1/agent/service/register?token=$(cat web.token)" -d '{"Name": "web", "Port": 80}'
    wait_until eval 'dig +short -p 7553 @10.0.0.3 web.service.consul | grep 10.0.0.9'
    run sh-8

    kill -KILL $second
    wait_until serves
    run sh-9
    wait_until is_healthy
    bramah --addresses 10.0.0.4:7501 --token-file shop.token counter incr /apps/shop/orders | grep -x 2
    [[ $(bramah status) != *disagree* ]]
    unset "${!BRAMAH_@}"
    # The verdicts on disk and clock depend on the machine.
    wait_until eval "{ run sh-10 || true; } | grep '^PASS  members: replica 4 answers at its client'"

    stop_all
    start 2 3
    run sh-11
    wait_until is_healthy
}

walk_tls() {
    run sh-1
    cp ca.pem 10.0.0.?.pem etc/bramah
    for machine in 1 2 3; do
        MACHINE=$machine block toml-1 | sed "s/^replica = 1/replica = $machine/; s/1.pem/$machine.pem/" >etc/bramah/bramah.toml
        run sh-2
        wait_until curl --cacert ca.pem "https://10.0.0.$machine:7501/livez"
    done
    wait_until curl --fail --cacert ca.pem https://10.0.0.2:7501/readyz
    run sh-3 | grep hello
    tls_client | grep 'visitor 1'
    unset BRAMAH_CA_FILE
    { bramah --addresses 10.0.0.1:7501 status 2>&1 || true; } | grep 'for TLS, use https://'
}

walk_lost_majority() {
    bramah init --cell west 10.0.0.1 10.0.0.2 10.0.0.3
    cp west/10.0.0.1/ca.pem etc/bramah
    start_closed 1 2 3
    wait_until is_healthy
    bramah acl grant shop --directory /shop
    bramah --token-file shop.token set /shop/greeting hello
    wait_until bramah --addresses 10.0.0.1:7501 get /shop/greeting
    stop_all
    (unset "${!BRAMAH_@}" && run sh-1 <<<west)
    start_closed 1
    wait_until serves
    run sh-2
    bramah --addresses 10.0.0.4:7501 --token-file shop.token get /shop/greeting | grep hello

    unset "${!BRAMAH_@}"
    bramah server --join 10.0.0.1:7502 --cell west --replica 9 --data plain --clients-listen 10.0.0.2:7501 \
        --peers-listen 10.0.0.2:7502 2>plain.log
    wait_until grep '10.0.0.1:7502 speaks only TLS' plain.log
}

# Each cell has one replica here, and keeps its backups in a folder.
walk_regions() {
    ip address add 10.1.0.1/32 dev lo
    mkdir mnt/backups/{east,west}
    eval "$(block sh-1 | sed -E "s# 10\.[01]\.0\.[23]##g; s#s3://#$PWD/mnt/#")"
    bramah server --config west/10.1.0.1/bramah.toml
    bramah server --config east/10.0.0.1/bramah.toml
    for cell in east west; do . $cell/admin/env && wait_until serves; done
    run sh-2
    east() { bramah --addresses $EAST "$@"; }
    west() { bramah --addresses $WEST "$@"; }
    east --token-file app.token set --keys app/stock 4
    wait_until west --token-file app.token get --keys app/stock
    run sh-3
    west --token-file app.token set --keys app/stock 5
    eval "$(block sh-3 | sed s/WEST/EAST/)"

    # The mirror of a directory is there before its grant, and the mount after it.
    east acl grant shop --directory /apps/shop --directory /reports
    east --token-file shop.token set /apps/shop/colour blue
    west mirror add --from east /apps/shop
    wait_until eval '! west ls /apps/shop'
    west acl grant shop --directory /apps/shop --directory /reports
    wait_until west --token-file shop.token get /apps/shop/colour
    west mirror switch /apps/shop
    west --token-file shop.token set /apps/shop/colour red
    east mount add /reports west
    east --token-file shop.token set /reports/a one
    west get /reports/a | grep one

    west mirror pause --keys app/
    east set --keys app/order-7 paid
    stop_last
    run sh-4
    west --token-file app.token set --keys app/stock 9
    (unset "${!BRAMAH_@}" && exec bramah server --config east/10.0.0.1/bramah.toml) &
    wait_until eval "east status | grep 'cell resume'"
    run sh-5
    run sh-6
    east --token-file app.token get --keys app/order-7 | grep paid
    east --token-file app.token get --keys app/stock | grep 9
    east --token-file app.token set --keys app/stock 8
}

walk_members() {
    start 1 2 3
    wait_until is_healthy
    MACHINE=4 run sh-1
    bramah member ls | grep 10.0.0.4:7502
}

# Calls etcd's gateway. The key is /registry/a.
keyspace() { curl --fail --silent "http://10.0.0.1:7501/v3/kv/$1" -d '{"key": "L3JlZ2lzdHJ5L2E="}'; }

walk_backups() {
    SETTINGS=$(block toml-2) start_alone
    gpg() { cat; }
    run sh-5
    bramah snapshot verify west.backup.gpg
    wait_until bramah snapshot verify mnt/backups
    # This cell has no past of 15 minutes.
    wait_until eval "bramah counter incr /ticks && $(block sh-3 | sed "s/'15m ago'/$(date -u -d '1 second' +%FT%TZ)/") <<<trial"

    keyspace put
    keyspace deleterange
    wait_until eval "$(block sh-1) | grep -om1 'etcd:[0-9]*' >moment"
    stop_last
    run sh-2
    SETTINGS=$(block toml-1 | sed "s/etcd:[0-9]*/$(cat moment)/") start_alone
    keyspace range | grep '"count":"1"'

    stop_all
    rm -r mnt/backups/* var/lib/1/*
    bramah init --cell west --backup-to "$PWD/mnt/backups" 10.0.0.1
    start_closed 1
    wait_until serves
    bramah acl grant shop --directory /shop
    bramah cert user shop --folder west/admin --file shop.pem
    bramah set /shop/greeting hello
    bramah token create --superuser >superuser.token
    bramah --token-file superuser.token backup save closed.backup
    stop_all
    eval "$(block sh-4 | sed 's#mnt/backups#closed.backup#')"
    for machine in 2 3 4; do bramah server --config west-restored/10.0.0.$machine/bramah.toml; done
    . west-restored/admin/env
    wait_until eval "curl --cacert west/admin/ca.pem --cert shop.pem https://10.0.0.2:7501/metrics | grep -x 'bramah_raft_voters 3'"
    wait_until bramah --token-file shop.token get /shop/greeting
    env -u BRAMAH_TOKEN_FILE bramah --ca-file west/admin/ca.pem --cert-file shop.pem get /shop/greeting
}

walk_sharing() {
    SETTINGS=$(printf '[consul]\nlisten = "10.0.0.1:8500"\n[backup]\nto = "%s"\n' "$PWD/mnt/backups") start_alone
    wait_until bramah backup verify mnt/backups
    for number in 1 2 3 4 5; do run "sh-$number"; done
    bramah rm -r --consul app/
    wait_until eval "$(block sh-6) | grep -om1 'entry:[0-9]*' >moment"
    eval "$(block sh-7 | sed "s/entry:[0-9]*/$(cat moment)/")"
    bramah get --consul app/mode | grep fast
}

walk_logging() {
    needs jq openssl
    MEMBERS=${MEMBERS%%,*}
    { block toml-1; block toml-2; } | settings_of 1 >etc/bramah/bramah.toml
    run sh-1 &
    export BRAMAH_ADDRESSES=10.0.0.1:7501
    wait_until serves
    run sh-2
    wait_until grep /config/greeting var/log/bramah/audit.log
}

walk_permissions() {
    needs openssl
    bramah init --cell west --consul-port 8500 10.0.0.1
    bramah server --config west/10.0.0.1/bramah.toml
    . west/admin/env
    wait_until serves
    for number in 1 2 3 4 5; do run sh-$number; done
    env -u BRAMAH_TOKEN_FILE bramah set --keys /service/a b --user patroni --password-file patroni.password
    [[ $(bramah acl ls) != *bob* ]]
    run sh-6
    bramah --token-file shop.token counter incr /apps/shop/orders
    block toml-1 >rights.toml
    bramah acl apply rights.toml --prune
    [[ $(bramah acl ls) == *carol@example.org* && $(bramah acl ls) != *shop* ]]

    cp west/admin/admin.token old.token
    for number in 7 8 9; do run sh-$number; done
    wait_until eval '! serves --token-file old.token'
    bramah set /acl/admins amdin
    run sh-10
    run sh-11
    bramah set --keys /config/a b
}

walk_sessions() {
    start 1 2 3
    eval "$(MACHINE=4 block sh-1 | sed 's/west-/10.0.0./g')"
    wait_until serves --addresses 10.0.0.4:7501
}

walk_proxy() {
    start_alone
    register_web
    block toml-1 >routes.toml
    # This network reaches no authority.
    run sh-1
    wait_until sh -c "curl --include --header 'Host: shop.example' http://10.0.0.1/a | grep https://shop.example/a"
    stop_last
    run sh-3
    run_commands console-1
    wait_until curl --fail http://127.0.0.1:8090/metrics
    stop_last
    # The lines are alternatives.
    while read -r line; do
        eval "$line"
        wait_until answers "$(grep -oP -- '-listen \K\S+' <<<"$line")"
        stop_last
    done < <(block sh-2)
}

walk_routes() {
    start_alone
    { block toml-1 && block toml-2 && block toml-3 && block toml-4; } >routes.toml
    run sh-1 >answer
    grep 'forwards /api/carts' answer
    wait_until sh -c "curl --include --header 'Host: www.shop.example' http://10.0.0.1:8080/a | grep https://shop.example/a"
    printf '#!/bin/sh\nexec sleep 600\n' >promote-and-wait
    chmod +x promote-and-wait
    # The candidate has a terminal of its own.
    eval "$(block sh-2 | sed '1s/$/ \&/')"
    wait_until sh -c 'bramah elect /db/primary --observe --lines 1 | grep 10.0.0.7:5432'
    wait_until bash -c ': </dev/tcp/10.0.0.1/5432'
}

answers() {
    case $1 in
    *:5353) dig +short +time=1 -p 5353 @127.0.0.1 web.service.west.internal | grep 10.0.0.1 ;;
    *) curl --fail "http://$1/livez" ;;
    esac
}

walk_dns() {
    MEMBERS=${MEMBERS%%,*}
    settings_of 1 </dev/null >etc/1.toml
    export BRAMAH_ADDRESSES=10.0.0.1:7501
    eval "$(OTHER_FLAGS='--config etc/1.toml' block sh-1 | grep ^bramah)"
    wait_until serves
    register_web
    wait_until answers 127.0.0.1:5353
    eval "$(block sh-1 | grep ^dig)" | grep -E 'SRV.* 7501 '
}

walk_cells() {
    bramah dev --cells east,west
    wait_until bramah ls /ls/west --timeout 2s
    bramah set --parents /reports/a one
    wait_until curl -sf 127.0.0.1:7601/v3/kv/put -d "{\"key\": \"$(printf /registry/secrets/a | base64)\", \"value\": \"dHdv\"}"
    wait_until bramah etcd ls
    run sh-1
    bramah get /ls/west/reports/a | grep one
    bramah etcd get /registry/secrets/a | grep two
}

walk_mirrors() {
    run sh-1
    wait_until bramah ls /ls/east --addresses 127.0.0.1:7601 --timeout 2s
    run sh-2 >answer
    grep '^blue' answer
    bramah mirror wait /config
    bramah status | grep -E '^/config +/ls/east/config'
    run sh-3
    bramah set /config/colour red
    bramah mirror switch /config --addresses 127.0.0.1:7501
    bramah get /ls/east/config/colour | grep red
    run sh-4 | grep 'is now writable'
    bramah set /config/colour green
}

walk_http() {
    start_alone
    bramah mkdir /config
    CELL=http://10.0.0.1:7501 run sh-1 >events &
    wait_until eval 'bramah set /config/colour blue && grep /config/colour events'
}

# `cargo xtask conformance` tests etcdctl.
walk_etcd() {
    etcdctl() { wait_until is_healthy; }
    run sh-1 >answer
    grep '"revision"' answer
    run sh-2
}

"walk_$1"
