//! A history of what version 8 added: one part for each rule that docs/formats.md lists for it.

use bramah_machine::internal::access::Store;
use bramah_machine::internal::consul::{Edit, FileEdit, Operation, Subject, Verb};
use bramah_machine::internal::{RemoveUnusedService, Reply, SetCapacity, SetPrefixQuota};
use bramah_machine::{Command, Identity, Outcome, Principal, Quota};

use super::consul::{RELEASING, creation};
use super::history::{History, ann, delete, directory, increment, path, quota, set_acl};
use super::version_5::{conditions, put, refused, write};

const PASSING: &str = r#"{"port":80}"#;
const CRITICAL: &str = r#"{"port":80,"health":"critical","tags":[],"metadata":{"check-failure":"refused"}}"#;

pub(super) fn told() -> History {
    let mut history = History::new();
    history.raise(7, 9).unwrap();
    history.before_version_8();
    history.raise(8, 9).unwrap();
    history.generations_of_tokens();
    history.quotas_of_prefixes();
    history.reserve_of_queues();
    history.stamps_of_the_catalog();
    history.reserve_for_health();
    history.unused_services();
    history.renewals_and_releases();
    history.tombstones();
    history.guarded_keys();
    history
}

fn limit(store: Store, prefix: &'static str, nodes: Option<u64>, bytes: Option<u64>) -> SetPrefixQuota {
    SetPrefixQuota { store, prefix: prefix.into(), quota: Quota { nodes, bytes } }
}

fn removal(directory: &str) -> RemoveUnusedService {
    RemoveUnusedService { directory: path(directory) }
}

impl History {
    fn exists(&self, text: &str) -> bool {
        self.state.node(&path(text)).is_some()
    }

    /// Writes or deletes one file of the registry, as Consul's API does.
    fn edit(&mut self, text: &str, contents: Option<&'static str>) {
        let known = self.state.node(&path(text)).map(|node| node.modified_revision);
        let new = contents.map(|contents| (contents.into(), "checks".into()));
        self.consul(Operation::Edit(Edit(vec![FileEdit { path: path(text), known, new }])));
    }

    /// Leaves a catalog, whose indexes the rise of the version raises.
    fn before_version_8(&mut self) {
        self.consul(Operation::Open);
        self.edit("/services/.nodes/host", Some("{}"));
        self.edit("/services/web/host@1", Some(PASSING));
        self.send(directory("/consul/old", true)).unwrap();
        self.send(quota("/consul/old", Some(1), None)).unwrap();
        self.tagged(limit(Store::Etcd, "a/", Some(1), None)).unwrap_err();
        self.tagged(removal("/services/web")).unwrap_err();
    }

    fn write_with_token(&mut self, generation: u64) -> Outcome {
        let conditions = conditions(|it| {
            it.token = Some([3; 16]);
            it.token_generation = generation;
        });
        self.run_if(Identity::sessionless(ann(), None), write("/of-ann", "1"), conditions)
    }

    fn generations_of_tokens(&mut self) {
        self.write_with_token(0).unwrap();
        self.send(write("/acl/revoked-tokens", "generation 2 ann\ngeneration 1 ann\ngeneration 7 bob\n"))
            .unwrap();
        let are_accepted = [0, 1, 2, 300].map(|generation| self.write_with_token(generation).is_ok());
        assert_eq!(are_accepted, [false, false, true, true]);
    }

    fn quotas_of_prefixes(&mut self) {
        self.send(self.call(put("a/1", 0))).unwrap();
        self.tagged(limit(Store::Etcd, "a/", Some(2), Some(100))).unwrap();
        self.tagged(limit(Store::Consul, "a/", None, Some(10))).unwrap();
        refused(self.tagged(limit(Store::Tree, "/a", Some(1), None)), "none for prefixes");
        for (key, fits) in [("a/2", true), ("a/3", false), ("b", true)] {
            self.send(self.call(put(key, 0))).unwrap();
            assert_eq!(self.state.keyspace().store().get(key.as_bytes()).is_some(), fits);
        }
        assert!(self.changes(&[(Verb::Set, "a/1")]));
        assert!(!self.changes(&[(Verb::Set, "a/2")]));
        self.tagged(limit(Store::Consul, "a/", None, None)).unwrap();
        assert!(self.changes(&[(Verb::Set, "a/2")]));

        self.send(directory("/consul/new", false)).unwrap();
        refused(self.send(quota("/consul/new", Some(1), None)), "quota set --consul new/");
        self.send(quota("/consul/old", Some(2), None)).unwrap();
    }

    fn reserve_of_queues(&mut self) {
        self.send(directory("/q/attempts", true)).unwrap();
        self.send(increment("/q/last", 2, None, None)).unwrap();
        for item in ["/q/items/1", "/q/items/2"] {
            self.send(write(item, "item")).unwrap();
        }
        self.send(quota("/q", Some(1), Some(1))).unwrap();
        for (command, fits) in [
            (write("/q/claims/3", ""), false),
            (write("/q/claims/1", ""), true),
            (increment("/q/attempts/1", 1, None, None), true),
            (write("/q/delays/1-7", ""), true),
            (write("/q/delays/1-8", ""), false),
            (write("/q/failed/1", "a longer item"), false),
            (write("/q/failed/1", "item"), true),
            (write("/q/items/3", ""), false),
        ] {
            assert_eq!(self.send(command).is_ok(), fits);
        }
        self.at_the_capacity(|history| {
            history.send(write("/q/claims/2", "")).unwrap();
            history.send(write("/another", "")).unwrap_err();
        });
    }

    /// The filler makes the reserves, which are shares of the capacity, large enough for a node.
    fn at_the_capacity(&mut self, act: impl FnOnce(&mut History)) {
        if !self.exists("/filler") {
            self.send(write("/filler", vec![0; 60_000])).unwrap();
        }
        self.tagged(SetCapacity { bytes: Some(self.state.memory_bytes()), is_of_disk: false }).unwrap();
        act(self);
        self.tagged(SetCapacity { bytes: None, is_of_disk: false }).unwrap();
    }

    fn stamps_of_the_catalog(&mut self) {
        let definitions = |history: &History| history.table().stamps.of(&Subject::Definitions);
        self.edit("/services/.nodes/other", Some("{}"));
        self.send(write("/services/native/1", PASSING)).unwrap();
        self.edit("/services/web/other@2", Some(PASSING));
        let before = definitions(self);
        self.edit("/services/web/other@2", Some(CRITICAL));
        assert_eq!(definitions(self), before);
        self.edit("/services/web/other@2", None);
        assert!(definitions(self) > before);
    }

    fn reserve_for_health(&mut self) {
        self.send(quota("/services", None, Some(1))).unwrap();
        self.send(write("/services/native/1", r#"{"port":80,"metadata":{"more":"data"}}"#)).unwrap_err();
        self.send(write("/services/native/1", CRITICAL)).unwrap();
        self.send(write("/services/native/1", PASSING)).unwrap();
        self.send(quota("/services", None, None)).unwrap();
        self.at_the_capacity(|history| drop(history.send(write("/services/native/1", CRITICAL)).unwrap()));
    }

    fn unused_services(&mut self) {
        for service in ["abandoned", "limited"] {
            self.edit(&format!("/services/{service}/host@{service}"), Some(PASSING));
            self.edit(&format!("/services/{service}/host@{service}"), None);
        }
        self.send(quota("/services/limited", Some(5), None)).unwrap();
        self.send(directory("/services/by-hand", false)).unwrap();
        let directories = ["/services/abandoned", "/services/limited", "/services/by-hand", "/services/web"];
        directories.iter().for_each(|directory| self.edit(directory, None));
        assert_eq!(directories.map(|it| self.exists(it)), [false, true, true, true]);
        for directory in directories {
            self.tagged(removal(directory)).unwrap();
        }
        assert_eq!(directories.map(|it| self.exists(it)), [false, true, false, true]);
    }

    fn renewals_and_releases(&mut self) {
        for is_alive in [false, true] {
            if is_alive {
                self.consul(creation(RELEASING));
            }
            self.consul(Operation::Renew(RELEASING));
            assert_eq!(self.entries.last().unwrap().responses, [Ok(Reply::ConsulRenewal { is_alive })]);
        }
        assert!(self.changes(&[(Verb::Lock(RELEASING), "lock")]));
        self.send(quota("/", None, Some(1))).unwrap();
        assert!(!self.changes(&[(Verb::Set, "more")]));
        // The value of each step is the name of its verb, so this one grows.
        assert!(self.changes(&[(Verb::Unlock(RELEASING), "lock")]));
        self.send(quota("/", None, None)).unwrap();
    }

    fn tombstones(&mut self) {
        for key in ["gone/1", "gone/2", "gone/3"] {
            assert!(self.changes(&[(Verb::Set, key)]));
        }
        self.send(quota("/", None, Some(1))).unwrap();
        assert!(self.changes(&[(Verb::DeleteTree, "gone/")]));
        assert_eq!(self.table().keys.below("gone/").count(), 0);
        self.send(quota("/", None, None)).unwrap();
    }

    fn guarded_keys(&mut self) {
        let superuser = Identity::sessionless(Principal::superuser(), None);
        assert!(self.changes(&[(Verb::Set, "team/key")]));
        for command in
            [write("/acl/team", "ann"), directory("/consul/team", true), set_acl("/consul/team", "team")]
        {
            let before = self.table().keys.floor;
            self.run(superuser.clone(), command).unwrap();
            assert!(self.table().keys.floor > before);
        }
        refused(self.run(superuser.clone(), Command::Delete(delete("/consul/team"))), "delete those keys");
        self.run(superuser, Command::Delete(delete("/consul/new"))).unwrap();
    }
}
