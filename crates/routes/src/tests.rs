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
        ("[[route]]\nto = [{ service = 'my_svc' }]", 4, "its directory in /services"),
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

fn route(keys: &str) -> String {
    format!("[[route]]\nto = [{{ service = 's' }}]\n{keys}\n")
}

#[test]
fn an_exact_path_wins_and_each_host_of_a_list_matches() {
    let keys = [
        "host = ['a', '*.b']",
        "host = 'a'\nexact_path = '/x'",
        "host = 'a'\nexact_path = '/'",
        "host = 'a'\npath = '/x'",
    ];
    let table = Table::parse(&keys.map(route).concat()).unwrap();
    for (host, path, expected) in [
        ("a", "/x", "a=/x"),
        ("a", "/x/", "a/x"),
        ("a", "/x/y", "a/x"),
        ("a", "/", "a=/"),
        ("a", "/y", "a"),
        ("c.b", "/x", "a"),
    ] {
        assert_eq!(name_of(&table, host, path).as_deref(), Ok(expected), "{host}{path}");
    }
    assert_eq!(name_of(&table, "a", "/x;y"), Err(Miss::Ambiguous));
    assert_eq!(name_of(&table, "c.b", "/.%2Fa.txt").as_deref(), Ok("a"), "this host has no other route");
    assert_eq!(name_of(&table, "a", "/.%2Fa.txt"), Err(Miss::Dots));
    let repeated = Table::parse(&["host = ['a', 'b']", "host = ['c', 'b']"].map(route).concat()).unwrap_err();
    assert!(repeated.problem.contains("line 1 has the same host"), "{repeated}");
}

#[test]
fn a_prefix_is_replaced_and_comes_back_in_a_location() {
    for (keys, path, inner, location, outer) in [
        ("path = '/prom'\nstrip_prefix = true", "/prom", "/", "/graph?a", Some("/prom/graph?a")),
        ("path = '/prom'\nstrip_prefix = true", "/prom/x", "/x", "/prom/graph", None),
        ("path = '/api'\nreplace_prefix = '/api/v2/'", "/api/x", "/api/v2/x", "/api/v2/y", Some("/api/y")),
        ("replace_prefix = '/app'", "/x", "/app/x", "/app//other.example", Some("/other.example")),
        ("replace_prefix = '/app'", "/", "/app/", "/apple", None),
        ("exact_path = '/'\nreplace_prefix = '/index.html'", "/", "/index.html", "/index.html", None),
    ] {
        let table = Table::parse(&route(keys)).unwrap();
        let (route, rest) = (&table.routes()[0], table.find("h", path).unwrap().rest);
        assert_eq!(
            (&*route.forwarded_path(path, rest, None), route.outer_path(location).as_deref()),
            (inner, outer),
            "{keys}"
        );
    }
    assert_eq!(
        Table::parse(&route("replace_prefix = '/app'")).unwrap().find("h", "/..%2Fx"),
        Err(Miss::Dots)
    );
}

#[test]
fn the_new_keys_name_their_mistakes() {
    for (wrong, problem) in [
        ("host = []", "empty list"),
        ("host = 5", "a text in quotes, or a list"),
        ("redirect_status = '301'", "a status such as 404, without quotes"),
        ("compress = 'on'", "true or false"),
        ("allow = ['10.0.0.0/33']", "not a network"),
        ("rate_limit = '10'", "not a rate"),
        ("basic_auth = ['a:$apr1$x$y']", "htpasswd -nB"),
        ("basic_auth = 'ann:$2y$x,bob:$2y$x'", "ann is followed by another user"),
        ("method = 'GET|POST'", "not a method"),
        ("method = []", "empty list"),
        ("match_headers = { a = '^b.*' }", "cannot match a"),
        ("max_body = '10M'", "10MiB"),
        ("basic_auth = []", "at least one user"),
        ("failure_statuses = [404]", "from 500 to 599"),
        ("error_pages = { 503 = '/50x.html' }", "the name of a file"),
        ("respond = { status = 200 }", "either"),
        ("[[tcp]]\nname = 'db'\nto = [{ address = 'a:1', tls_name = 'a' }]", "need tls = true"),
        (
            "[[tcp]]\nname = 'db'\nto = [{ address = 'a:1', tls = true, tls_ca = 'ca.pem' }]",
            "the text of a PEM file",
        ),
        ("[[tcp]]\nname = 'db'\nhost = 'a'\nto = [{ address = 'a:1' }]", "unknown field `host`"),
    ] {
        let error = Table::parse(&route(wrong)).unwrap_err();
        assert!(error.line.is_some() && error.problem.contains(problem), "{wrong}: {error}");
    }
}

#[test]
fn the_syntax_of_other_proxies_is_refused_in_a_new_table_and_loads_in_a_stored_one() {
    let header = |value: &str| route(&format!("request_headers = {{ x = '{value}' }}"));
    let foreign = [
        "$remote_addr",
        "https://$host/",
        "{remote_host}",
        "{http.request.host}",
        "%[src]",
        "%DOWNSTREAM_REMOTE_ADDRESS%",
    ];
    let others = [
        route("path = '/(api|feeds)'"),
        route("path = '/users/{id}'"),
        "[[route]]\npath = '/a'\nredirect = '/a/'".into(),
    ];
    for text in foreign
        .map(header)
        .into_iter()
        .chain(others)
        .chain(["[[route]]\nredirect = 'https://$host$request_uri'".into()])
    {
        assert!(Table::parse(&text).is_ok() && Table::review(&text).is_err(), "{text}");
    }
    for value in ["{\"max_age\":1}", "Bearer a$b", "50%", "a%2F_B%20"] {
        assert!(!Table::review(&header(value)).unwrap().needs_new_proxies, "{value}");
    }
    for text in [
        header("{client}"),
        route("host = ['a']"),
        route("compress = false"),
        "[[route]]\nexact_path = '/a'\nredirect = '/a/'".into(),
    ] {
        assert!(Table::review(&text).unwrap().needs_new_proxies, "{text}");
    }
    let circle = Table::review("[[route]]\nhost = 'a.example'\nredirect = 'https://{host}{path}'").unwrap();
    assert!(circle.warnings[0].problem.contains("redirects to itself"));
    let hidden =
        Table::review(&["path = '/.well-known/acme-challenge'", "host = 'shop.example'"].map(route).concat())
            .unwrap();
    assert!(hidden.warnings[0].problem.contains("does not apply to shop.example"));
    let guarded = |hosts| {
        let admin = format!("host = {hosts}\npath = '/admin'\nallow = ['10.0.0.0/8']");
        Table::review(&(route("host = ['a.example', 'b.example']") + &route(&admin))).unwrap().warnings
    };
    assert!(guarded("'a.example'")[0].problem.contains("b.example serves /admin to anyone"));
    assert!(guarded("['a.example', 'b.example']").is_empty());
}

const GUARD: &str = "allow = '10.0.0.0/8'";

/// Guarantee F-6.
#[test]
fn neither_case_nor_a_final_slash_evades_a_restriction() {
    for restriction in [GUARD, "deny = '10.0.0.1'", "rate_limit = '1/s'", "max_body = 1"] {
        let restricted =
            ["path = '/admin'", "exact_path = '/Über'"].map(|it| route(&format!("{it}\n{restriction}")));
        let open = ["", "path = '/docs'", "exact_path = '/admin/health'"].map(route);
        let fixed = "[[route]]\npath = '/.git'\nrespond = { status = 404 }";
        let table = Table::parse(&(restricted.concat() + &open.concat() + fixed)).unwrap();
        for path in
            ["/Admin", "/ADMIN/users", "/%41dmin", "/Admin;x", "/%C3%BCber", "/%C3%9Cber/", "/.GIT/config"]
        {
            assert_eq!(table.find("h", path), Err(Miss::Evasion), "{path}");
        }
        for path in ["/admin/Users", "/admin/", "/admin/health", "/Docs", "/Admins", "/%C3%9Cber"] {
            assert!(table.find("h", path).is_ok(), "{path}");
        }
    }
}

#[test]
fn a_method_or_a_header_chooses_among_the_routes_of_a_path() {
    let keys = [
        "",
        "method = ['get', 'PUT']",
        "match_headers = { Accept = 'text/*' }",
        "path = '/a'\nmethod = 'POST'",
    ];
    let review = Table::review(&keys.map(route).concat()).unwrap();
    assert_eq!(review.too_new_for, Some("0.1.1"));
    for (method, accept, expected) in
        [("DELETE", "a/b", 0), ("HEAD", "a/b", 1), ("GET", "a/b, Text/html", 2), ("POST", "text/x", 3)]
    {
        let headers = [(http::header::ACCEPT, accept.parse().unwrap())].into_iter().collect();
        assert_eq!(
            review.table.find_request(&method.parse().unwrap(), "h", "/a", &headers).unwrap().index,
            expected
        );
    }
    assert!(Table::parse(&[keys[1], "method = 'PUT'"].map(route).concat()).is_err());
}

#[test]
fn a_way_around_a_guard_gets_a_warning() {
    for (guarded, open, warning) in [
        ("path = '/m'", "host = 'a.b'", "a.b serves /m to anyone,"),
        ("host = '*.b'\npath = '/m'", "host = 'a.b'", "a.b serves /m to anyone,"),
        ("path = '/m'", "path = '/m/x'", "every host serves /m/x"),
        ("path = '/m'", "path = '/m'\nmatch_headers = { upgrade = '*' }", "who sends upgrade"),
        ("host = 'a'\npath = '/m'\nmethod = 'POST'", "", "who does not send POST"),
        ("path = '/m'\ndeny = '0.0.0.0/0'", "", "`deny` wins"),
        ("path = '/m'", "", ""),
        ("host = 'a'", "host = 'b'", ""),
    ] {
        let warnings =
            Table::review(&(route(&format!("{GUARD}\n{guarded}")) + &route(open))).unwrap().warnings;
        let said = warnings.first().map_or("", |it| &it.problem);
        assert!(said.contains(warning) && said.is_empty() == warning.is_empty(), "{guarded}: {said}");
    }
    let fixed =
        route("host = ['a', 'www.a']") + "[[route]]\nhost = 'a'\npath = '/m'\nrespond = { status = 403 }";
    assert!(Table::review(&fixed).unwrap().warnings[0].problem.contains("www.a serves /m"));
}

#[test]
fn a_guard_among_headers_is_refused_in_a_new_table_and_loads_in_a_stored_one() {
    let below_headers = |key| route(&format!("[route.response_headers]\n{key}"));
    for text in [GUARD, "basic_auth = 'ann:x'"].map(below_headers) {
        assert!(Table::parse(&text).is_ok() && Table::review(&text).is_err(), "{text}");
    }
    assert!(Table::review(&below_headers("allow = 'GET'")).is_ok());
}

#[test]
fn routes_may_differ_only_in_the_value_of_a_header_and_no_expected_warning_hides_them() {
    let keys = [
        "",
        "method = 'POST'\ndeny = '0.0.0.0/0'",
        "match_headers = { v = '1' }",
        "match_headers = { v = '2' }",
    ];
    let review = Table::review(&keys.map(route).concat()).unwrap();
    assert!(review.warnings[0].problem.contains("who sends v"), "{}", review.warnings[0]);
}

#[test]
fn another_spelling_evades_only_a_lower_limit_of_the_body() {
    for (general, feeds, evades) in [(5, 5, false), (5, 9, false), (5, 0, false), (9, 5, true), (0, 5, true)]
    {
        let routes =
            route(&format!("max_body = {general}")) + &route(&format!("path = '/feeds'\nmax_body = {feeds}"));
        assert_eq!(Table::parse(&routes).unwrap().find("h", "/Feeds").is_err(), evades, "{general} {feeds}");
    }
}

#[test]
fn a_size_may_have_a_fraction_which_needs_new_proxies() {
    for (size, bytes, too_new_for) in
        [("1.5GiB", 3 << 29, "0.1.2"), ("1.1 MB", 1_100_000, "0.1.2"), ("1536MiB", 3 << 29, "0.1.1")]
    {
        let review = Table::review(&route(&format!("max_body = '{size}'"))).unwrap();
        assert_eq!((review.table.routes()[0].max_body, review.too_new_for), (Some(bytes), Some(too_new_for)));
    }
    assert!(Table::parse(&route("max_body = '1.5'")).is_err());
}
