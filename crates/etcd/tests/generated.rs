//! The generated files that are kept in the repository are those of the `.proto` file.

#[path = "../examples/generate_etcd.rs"]
mod generate;

#[test]
fn generated_files_are_up_to_date() {
    let folder = tempfile::tempdir().unwrap();
    generate::generate(folder.path()).unwrap();
    for name in ["etcd.rs", "etcd.binpb"] {
        let [kept, made] =
            [&generate::kept(), folder.path()].map(|folder| std::fs::read(folder.join(name)).unwrap());
        assert!(
            kept == made,
            "src/generated/{name} is old: cargo run -p bramah-etcd --example generate_etcd"
        );
    }
}
