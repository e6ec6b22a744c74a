//! Tables, from their text to the route of a request.

use super::*;

fn table(routes: &[(&str, &str)]) -> Table {
    let route = |(host, path): &(&str, &str)| {
        format!("[[route]]\nhost = '{host}'\npath = '{path}'\nto = [{{ service = 's' }}]\n")
    };
    Table::parse(&routes.iter().map(route).collect::<String>()).unwrap()
}

fn name_of(table: &Table, host: &str, path: &str) -> Result<String, Miss> {
    table.find(host, path).map(|found| table.routes()[found.index].name.to_string())
}

#[test]
fn the_most_specific_host_wins_and_then_the_longest_prefix() {
    let table = table(&[
        ("*", "/"),
        ("*.example", "/api/v1"),
        ("*.shop.example", "/"),
        ("Shop.Example.", "/api/"),
        ("shop.example", "/api/v2"),
    ]);
    for (host, path, expected) in [
        ("shop.example", "/api", "shop.example/api"),
        ("SHOP.example.", "/api/v1", "shop.example/api"),
        ("shop.example", "/api/v2/x", "shop.example/api/v2"),
        ("shop.example", "/apis", "*"),
        ("shop.example", "/API", "*"),
        ("a.b.shop.example", "/api/v1", "*.shop.example"),
        ("other.example", "/api/v1", "*.example/api/v1"),
        ("example", "/api/v1", "*"),
    ] {
        assert_eq!(name_of(&table, host, path).as_deref(), Ok(expected), "{host}{path}");
    }
}

/// Guarantee F-6.
#[test]
fn no_spelling_of_a_path_reaches_another_route() {
    let table = table(&[("*", "/"), ("*", "/admin"), ("*", "/a/b")]);
    for path in ["/admin", "//admin", "/%61dmin/x", "/admin/a%2Fb", "/admin/x;y", "/admin/.hidden"] {
        assert_eq!(name_of(&table, "h", path).as_deref(), Ok("*/admin"), "{path}");
    }
    for path in [
        "/x/../admin",
        "/x/%2e%2E/admin",
        "/./admin",
        "/x/..;/admin",
        "/x%2F..%2Fadmin",
        "/x\\..\\admin",
        "/admin/..",
    ] {
        assert_eq!(name_of(&table, "h", path), Err(Miss::Dots), "{path}");
    }
    for path in ["/admin%2Fx", "/%2fadmin", "/admin;x", "/;x/admin", "/admin\\x", "/a%5Cb", "/a;x%2Fy/b"] {
        assert_eq!(name_of(&table, "h", path), Err(Miss::Ambiguous), "{path}");
    }
    assert_eq!(table.find("h", "//%61dmin//x").unwrap().rest, "//x");
}

#[test]
fn a_mistake_is_refused_with_its_line() {
    for (wrong, line, problem) in [
        ("hots = 'a'", 3, "unknown field `hots`"),
        ("host = 'https://a'", 3, "not a host"),
        ("host = 'a:80'", 3, "not a host"),
        ("path = '/api/*'", 3, "without a wildcard"),
        ("path = '/a%2Fb'", 3, "different ways"),
        ("timeout = '30'", 3, "with its unit"),
        ("policy = 'fastest'", 3, "round-robin"),
        ("policy = 'ring'", 1, "needs `hash_by`"),
        ("redirect = '/x'", 1, "either"),
        ("request_headers = { X-Forwarded-Sequencer = 'x' }", 3, "only the proxy"),
        ("[[route]]\nto = [{ service = 'a', leader = '/b' }]", 4, "one of"),
        ("[[route]]\npath = '/'\nto = [{ address = 'a:1' }]", 3, "line 1 has the same host and path"),
    ] {
        let error = Table::parse(&format!("[[route]]\nto = [{{ service = 's' }}]\n{wrong}\n")).unwrap_err();
        assert!(error.line == Some(line) && error.problem.contains(problem), "{wrong}: {error}");
    }
}

#[test]
fn a_redirect_to_a_path_stays_at_its_host() {
    let table = Table::parse("[[route]]\npath = '/old'\nstrip_prefix = true\nredirect = '{path}'").unwrap();
    let (route, path) = (&table.routes()[0], "/old//other.example");
    let rest = route.forwarded_path(path, table.find("h", path).unwrap().rest, Some("q"));
    assert_eq!(route.redirect.as_ref().unwrap().location("h", &rest), "/other.example?q");
}

#[test]
fn ten_thousand_routes_fit_into_a_file_and_too_many_are_refused() {
    let route =
        |number| format!("[[route]]\nhost = 'h{number}.example'\nto = [{{ service = 's{number}' }}]\n");
    let text: String = (0..10_000).map(route).collect();
    assert_eq!(from_stored(&to_stored(&text).unwrap()).unwrap(), text);
    assert_eq!(Table::parse(&text).unwrap().find("h9999.example", "/").unwrap().index, 9_999);
    let error = Table::parse(&"[[route]]\n".repeat(MAX_ROUTES + 1)).unwrap_err();
    assert!(error.to_string().contains("at most 20000"), "{error}");
}
