//! The CORS headers, with which browsers decide on requests of pages from other sites.

use kinds::Cors;

use super::request::Request;

type Headers = Vec<(&'static str, String)>;

/// The headers for the annotations of an Ingress; none for an origin that is not allowed. As in
/// ingress-nginx, `*` is sent as is, so that browsers hide responses to requests with cookies from
/// other sites. A wildcard in an origin matches one label.
pub(super) fn of_ingress(cors: &Cors, request: &Request<'_>) -> Headers {
    let origin = if cors.origins.iter().any(|allowed| allowed == "*") {
        Some("*")
    } else {
        (request.header)("origin").filter(|origin| is_allowed(cors, origin, &['.', '/', ':']))
    };
    origin.map(|origin| headers(cors, origin, &cors.methods, &cors.headers)).unwrap_or_default()
}

/// The headers by the filter of a route. A wildcard in an origin stands for any number of labels.
/// With credentials, browsers take `*` literally, so the values of the request are repeated.
pub(super) fn of_route(cors: &Cors, request: &Request<'_>) -> Headers {
    let is_open = cors.origins.iter().any(|allowed| allowed == "*");
    let origin = match (request.header)("origin") {
        Some(origin) if is_open && cors.credentials => origin,
        _ if is_open => "*",
        Some(origin) if is_allowed(cors, origin, &['/', ':']) => origin,
        _ => return Vec::new(),
    };
    let list = |allowed: &str, requested: &str| {
        let is_repeated = allowed == "*" && cors.credentials;
        if is_repeated { (request.header)(requested).unwrap_or_default() } else { allowed }
            .to_owned()
    };
    let methods = list(&cors.methods, "access-control-request-method");
    headers(cors, origin, &methods, &list(&cors.headers, "access-control-request-headers"))
}

fn headers(cors: &Cors, origin: &str, methods: &str, names: &str) -> Headers {
    let mut headers = vec![
        ("access-control-allow-origin", origin.to_owned()),
        ("access-control-allow-methods", methods.to_owned()),
        ("access-control-allow-headers", names.to_owned()),
        ("access-control-max-age", cors.max_age_seconds.to_string()),
    ];
    if origin != "*" {
        headers.push(("vary", "Origin".to_owned()));
    }
    if cors.credentials {
        headers.push(("access-control-allow-credentials", "true".to_owned()));
    }
    headers.extend(cors.exposed.clone().map(|names| ("access-control-expose-headers", names)));
    headers.retain(|(_, value)| !value.is_empty());
    headers
}

/// Whether an origin is listed; a wildcard stands for a text without the `excluded` characters.
fn is_allowed(cors: &Cors, origin: &str, excluded: &[char]) -> bool {
    cors.origins.iter().any(|allowed| {
        let Some((scheme, domain)) = allowed.split_once('*') else { return allowed == origin };
        let labels = origin.strip_prefix(scheme).and_then(|rest| rest.strip_suffix(domain));
        labels.is_some_and(|labels| !labels.is_empty() && !labels.contains(excluded))
    })
}
