//! etcdctl with TLS, client certificates and Auth, at a replica that refuses anonymous callers.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use xtask::ports::free_addresses;
use xtask::processes::{Output, Process};
use xtask::suite::programs::{self, isolated, within};
use xtask::suite::setting::Setting;
use xtask::suite::stores::{Member, Store};
use xtask::suite::tally::{Missing, Tally};

use super::control::Control;
use super::etcdctl::{KEYS, Script, play};

const ENABLE_AUTH: Script = &[
    ("user add root --no-password", "User root created"),
    ("user add robot --no-password", "User robot created"),
    ("user add shop:secret", "User shop created"),
    ("role add seller", "Role seller created"),
    ("role grant-permission seller readwrite fruit/ --prefix", "Role seller updated"),
    ("user grant-role robot seller", "is granted"),
    ("user grant-role shop seller", "is granted"),
    ("auth enable", "Authentication Enabled"),
    ("user list", "robot\nroot\nshop\n"),
    ("member list", "https://"),
];

const AS_ROBOT: Script = &[
    ("put fruit/fig purple", "OK"),
    ("lock fruit/door printenv ETCD_LOCK_KEY", "fruit/door/"),
    ("! put prices 1", "permission denied"),
    ("! user list", "permission denied"),
];

const WITHOUT_CERTIFICATE: Script = &[
    ("! get fruit/fig", "user name is empty"),
    ("! member list", "user name is empty"),
    ("--user shop:secret get fruit/fig", "purple"),
    ("! --user shop:secret get prices", "permission denied"),
];

pub(super) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let Store::Bramah(program) = &setting.store else {
        bail!(Missing("makes its certificates with Bramah".to_owned()))
    };
    let bramah = |line: &str| {
        let mut command = isolated(program, &setting.folder);
        command.args(line.split_whitespace());
        command
    };
    for line in ["authority", "member --cell conformance 127.0.0.1", "user root", "user robot"] {
        let made = programs::run(
            bramah(&format!("cert {line}")),
            &setting.folder.join("cert.log"),
            Duration::from_secs(60),
        )?;
        ensure!(made.succeeded, "{}", made.text);
    }
    let addresses = free_addresses(2)?;
    let server = setting.store.arguments(&[Member::new(&addresses[0], &addresses[1])], 0);
    let server = bramah(&format!("{server} --tls-cert 127.0.0.1.pem --tls-ca ca.pem --require-identity"));
    let _replica = Process::start(server, &setting.folder.join("replica.log"), Output::Log)?;

    let client = |flags: &str| {
        anyhow::Ok(Control::new(setting, &format!("https://{}", addresses[0]))?.with_flags(flags))
    };
    let anonymous = client("--cacert ca.pem")?;
    let [root, robot] =
        ["root", "robot"].map(|user| client(&format!("--cacert ca.pem --cert {user}.pem --key {user}.pem")));
    let root = root?;
    let robot = robot?;
    within(60, || root.run("del nothing"))?;
    play(
        &anonymous,
        &[("! get fruit/apple", "require_identity"), ("! del fruit/ --prefix", "require_identity")],
        tally,
    );
    play(&root, KEYS, tally);
    play(&root, ENABLE_AUTH, tally);
    play(&robot, AS_ROBOT, tally);
    play(&anonymous, WITHOUT_CERTIFICATE, tally);
    Ok(())
}
