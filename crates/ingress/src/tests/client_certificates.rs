//! Client certificates and revocation lists as the `openssl` command makes them. The statuses are
//! those of nginx for the same files.

use std::{fs, path::Path, process::Command};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{Object, Timestamp};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::{
    backend::Backend,
    world::{World, all},
};

/// Makes a root, an intermediate CA, their clients, and revocation lists of version 1.
const FILES: &str = r#"
set -e
key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
make() { openssl req -x509 $key -keyout $1.key -out $1.crt -subj "$2" ${3:+-CA $3.crt -CAkey $3.key}; }
make root /CN=root
make middle /CN=middle root
make ann '/CN=ann/emailAddress=ann@example.org/UID=7/GN=Ann/SN=#1' middle
make bob /CN=bob middle
make alone /CN=alone
list() {
  printf '[ca]\ndefault_ca=d\n[d]\ndatabase=index\ndefault_md=sha256\n' >ca.cnf; : >index
  ca="openssl ca -config ca.cnf -cert $2.crt -keyfile $2.key"
  [ -z "$3" ] || $ca -revoke $3.crt
  $ca -gencrl ${4:--crldays 9} -out $1.crl
}
list root root
list middle middle bob
list no-middle root middle
list expired middle '' '-crl_lastupdate 20200101000000Z -crl_nextupdate 20200102000000Z'
"#;

fn secret(dir: &Path, authorities: &[&str], lists: &[&str]) -> Value {
    let joined = |names: &[&str], extension: &str| {
        let files = names.iter().map(|name| fs::read(dir.join(format!("{name}.{extension}"))));
        STANDARD.encode(files.flat_map(Result::unwrap).collect::<Vec<u8>>())
    };
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "ca", "namespace": "shop" },
        "data": { "ca.crt": joined(authorities, "crt"), "ca.crl": joined(lists, "crl") },
    })
}

async fn shell(dir: &Path, script: String) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", &script]).current_dir(dir);
    let output = spawn_blocking(move || command.output().unwrap()).await.unwrap();
    assert!(!output.stdout.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// What `openssl s_client` prints about the handshake and the response.
async fn exchange(world: &World, dir: &Path, client: &str) -> String {
    let script = format!(
        "printf 'GET / HTTP/1.1\\r\\nhost: web.example\\r\\nconnection: close\\r\\n\\r\\n' | \
         openssl s_client -ign_eof -connect {} -servername web.example -cert {client}.crt -key {client}.key",
        world.https
    );
    shell(dir, script).await
}

#[tokio::test]
async fn certificates_and_revocation_lists_count_as_for_nginx() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    shell(dir, format!("{FILES} echo done")).await;
    let backend = Backend::echoing().await;
    let world = World::new([]).await;
    let desire = |secret: Value| {
        world
            .desire([all(&[backend.at], &[("auth-tls-secret", "shop/ca")]), vec![secret]].concat());
    };
    let both = ["root", "middle"];
    let cases: [(&[&str], &[&str], &str, u16); 9] = [
        (&both, &[], "ann", 200),
        (&both, &[], "alone", 400),
        (&["alone"], &[], "alone", 200),
        (&["root"], &[], "ann", 400),
        (&both, &both, "ann", 200),
        (&both, &both, "bob", 400),
        (&both, &["no-middle", "middle"], "ann", 400),
        (&both, &["root", "expired"], "ann", 400),
        (&both, &["root"], "ann", 400),
    ];
    for (authorities, lists, client, status) in cases {
        desire(secret(dir, authorities, lists));
        let printed = exchange(&world, dir, client).await;
        let case = format!("{client} with {authorities:?} and {lists:?}");
        assert!(printed.contains(&format!("HTTP/1.1 {status} ")), "{case}: {printed}");
    }

    desire(secret(dir, &both, &[]));
    let printed = exchange(&world, dir, "ann").await;
    let subject =
        shell(dir, "openssl x509 -in ann.crt -noout -subject -nameopt RFC2253".into()).await;
    let header = subject.trim().replace("subject=", "ssl-client-subject-dn: ");
    assert!(printed.contains(&header), "{header} in {printed}");
    let hints = printed.split_once("Acceptable client certificate CA names").unwrap().1;
    assert!(hints.replace(' ', "").contains("CN=middle"), "{printed}");

    let now = Timestamp(k8s_openapi::jiff::Timestamp::now().as_millisecond());
    let fault = |lists| {
        kinds::authority_fault(&Object::from_value(&secret(dir, &both, lists)).unwrap(), now)
    };
    assert_eq!(fault(&both), None);
    assert_eq!(fault(&["expired", "middle"]), None);
    let message = "has an expired revocation list of CN=middle in ca.crl; replace it";
    assert_eq!(fault(&["root", "expired"]).unwrap(), message);
}
