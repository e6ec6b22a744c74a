//! consul-template renders a file from keys and services.

use std::fs;

use anyhow::Result;
use xtask::suite::programs::read;
use xtask::suite::setting::Setting;
use xtask::suite::tally::Tally;
use xtask::{go_programs, http};

use super::site::{Site, becomes};
use super::tool::Tool;

const TEMPLATE: &str = "{{ keyOrDefault `greeting` `none` }};\
                        {{ range tree `limits` }} {{ .Key }}={{ .Value }}{{ end }};\
                        {{ range services }}{{ range .Tags }} {{ . }}{{ end }}{{ end }};\
                        {{ range service `web` }} {{ .ID }}{{ end }}";

pub(crate) fn run(setting: &Setting, tally: &mut Tally) -> Result<()> {
    let program = Tool::new(setting, setting.with_go(go_programs::consul_template)?.join("consul-template"));
    let mut site = Site::at_follower(setting)?;
    fs::write(setting.folder.join("template"), TEMPLATE)?;
    let _program =
        program.start("consul-template", &format!("-consul-addr {} -template template:page", site.http))?;
    let renders = |expected| becomes(expected, || Ok(read(&setting.folder.join("page"))));
    tally.step("it begins with nothing", || renders("none;;;"))?;
    for (key, value) in [("greeting", "hello"), ("limits/a", "1"), ("limits/b/c", "2")] {
        site.put(&format!("kv/{key}"), value)?;
    }
    let blue = site.register("blue", &["v1"])?;
    tally.step("keys and a service appear", || renders("hello; a=1 b/c=2; v1; blue"))?;
    tally.step("the leader is killed", || site.kill_leader())?;
    site.put("kv/greeting", "welcome")?;
    site.register("green", &["v2"])?;
    tally.step("changes appear", || renders("welcome; a=1 b/c=2; v1 v2; blue green"))?;
    http::call(&site.http, "DELETE", "/v1/kv/limits/b/c", "")?;
    blue.set_healthy(false);
    tally.step("a deleted key and a failed instance disappear", || renders("welcome; a=1; v1 v2; green"))
}
