# Runs a command without privileges, and hides the machine's cgroups from it. The suite starts this script as the first
# process of new user, mount and PID namespaces, so all tasks end with Nomad.
set -eu
[ $$ = 1 ]
mount -t tmpfs none /sys/fs
exec unshare --map-user=65534 --map-group=65534 "$@"
