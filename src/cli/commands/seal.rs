//! `mainstay seal <file>`

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::{
    cli::{Error, client::access::Access, daemon::machine, output},
    config::read_yaml,
    daemon::server_files::OWN_KEY,
    model::text,
    render::sealed::{Rule, RuleFields},
    sops,
    sops::{Fault, Order},
};

/// The file that names the recipients of a repository's sealed files, in the format of SOPS.
const RULES_FILE: &str = ".sops.yaml";

/// Maximum size of a manifest to seal, in bytes; the cluster does not read larger manifests.
const FILE_BYTES_MAX: u64 = crate::render::BYTES_MAX as u64;

/// Encrypt the Secret values in a manifest so that it can be committed
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Manifest to seal
    #[arg(required_unless_present = "keygen")]
    file: Option<PathBuf>,
    /// Overwrite the file instead of printing the sealed manifest
    #[arg(long)]
    in_place: bool,
    /// Encrypt for this recipient (age1…). Can be repeated. Defaults to the recipients in
    /// .sops.yaml, or else the cluster's
    #[arg(long = "recipient")]
    recipients: Vec<String>,
    /// Encrypt the values under keys that match this regular expression
    #[arg(long)]
    encrypted_regex: Option<String>,
    /// Treat the file as the values of a Helm release, and encrypt all of them
    #[arg(long, conflicts_with = "encrypted_regex")]
    values: bool,
    /// Instead of sealing, write a new private key to this file and print its recipient
    #[arg(long, value_name = "KEY_FILE", conflicts_with_all = ["file", "in_place", "recipients"])]
    keygen: Option<PathBuf>,
    #[command(flatten)]
    access: Access,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    if let Some(path) = &command.keygen {
        let recipient = new_key(path)?;
        output::say(&format!(
            "wrote the private key to {}\nfor sealed Secrets: set it as source.decryption.ageKeyFile on every \
             server\nfor backups: store it separately from the servers and the backups",
            path.display()
        ));
        return output::write(format!("{recipient}\n").as_bytes());
    }
    let file = command.file.as_deref().ok_or_else(|| Error::yours("no file specified"))?;
    let text = read(file)?;
    let creation_rule = rules_for(file)?.unwrap_or_default();
    let rule = match &command.encrypted_regex {
        Some(regex) => Some(Rule::encrypted_regex(regex).map_err(Error::yours)?),
        None if command.values => Some(Rule::all()),
        None => {
            creation_rule.rule.rule().map_err(|why| Error::yours(format!("{RULES_FILE}: {why}")))?
        }
    };
    let recipients = match (&command.recipients, creation_rule.recipients()) {
        (recipients, _) if !recipients.is_empty() => recipients.clone(),
        (_, recipients) if !recipients.is_empty() => recipients,
        _ => of_cluster(&command.access).await?,
    };
    let now = machine::now().to_time().0.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let path = file.to_string_lossy();
    let order = Order {
        path: &path,
        recipients: &recipients,
        rule: &rule.unwrap_or_else(Rule::usual),
        only_encrypted: creation_rule.mac_only_encrypted,
        now: &now,
    };
    let sealed = sops::seal(&text, &order).map_err(|fault| match fault {
        Fault::Empty(_) if !command.values && !text.contains("apiVersion") => {
            Error::yours(fault.to_string()).hint("for the values of a Helm release, pass --values")
        }
        Fault::File(_) | Fault::Empty(_) => Error::yours(fault.to_string()),
        Fault::Recipient(_) => {
            Error::yours(fault.to_string()).hint("specify one with --recipient or in .sops.yaml")
        }
    })?;
    if !command.in_place {
        return output::write(sealed.as_bytes());
    }
    write_back(file, &sealed)?;
    output::say(&format!("sealed for {}", recipients.join(", ")));
    Ok(())
}

/// Generates a private key and returns its recipient. Fails if the file exists.
pub(crate) fn new_key(path: &Path) -> Result<String, Error> {
    if path.exists() {
        return Err(Error::yours(format!(
            "{} already exists and was not overwritten",
            path.display()
        )));
    }
    let (text, recipient) = sops::generate(&machine::now().to_string());
    machine::write(path, text.as_bytes())?;
    Ok(recipient)
}

/// The path of the private key in a cluster directory. Generates the key if it is missing.
pub(crate) fn own_key(dir: &Path) -> Result<PathBuf, Error> {
    let path = dir.join(OWN_KEY);
    if !path.exists() {
        new_key(&path)?;
    }
    Ok(path)
}

/// The recipients of the cluster's own keys.
async fn of_cluster(access: &Access) -> Result<Vec<String>, Error> {
    let hint = "specify a recipient with --recipient or in .sops.yaml";
    let client = access.client().map_err(|error| error.hint(hint))?;
    let recipients: Vec<String> = client.get("/mainstay/v1/recipients").await?;
    match recipients.is_empty() {
        false => Ok(recipients),
        true => Err(Error::no("the cluster has no key to decrypt sealed values").hint(
            "create one with `mainstay seal --keygen age.key`, and set it as source.decryption.ageKeyFile on \
             every server",
        )),
    }
}

fn read(path: &Path) -> Result<String, Error> {
    let wrong = |why: String| Error::yours(format!("{}: {why}", path.display()));
    let size = std::fs::metadata(path).map_err(|e| wrong(e.to_string()))?.len();
    if size > FILE_BYTES_MAX {
        return Err(wrong(format!(
            "the file is {size} bytes, which exceeds the limit of {FILE_BYTES_MAX}"
        )));
    }
    let bytes = std::fs::read(path).map_err(|e| wrong(e.to_string()))?;
    match text::decode(&bytes) {
        Ok(text) => Ok(text.into_owned()),
        Err(e) => Err(wrong(format!("line {}: {e}", e.line))),
    }
}

/// Replaces a file atomically, so that a failure leaves the old file instead of a partial manifest.
fn write_back(path: &Path, text: &str) -> Result<(), Error> {
    use std::io::Write as _;
    let replaced = || -> std::io::Result<()> {
        let folder = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        let mut file = tempfile::NamedTempFile::new_in(folder.unwrap_or(Path::new(".")))?;
        file.write_all(text.as_bytes())?;
        file.as_file().set_permissions(std::fs::metadata(path)?.permissions())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    };
    replaced().map_err(|e| Error::ours(format!("{}: {e}", path.display())))
}

/// The content of `.sops.yaml`.
#[derive(Deserialize)]
struct Rules {
    #[serde(default)]
    creation_rules: Vec<CreationRule>,
}

/// How files that match a path pattern are sealed.
#[derive(Clone, Debug, Default, Deserialize)]
struct CreationRule {
    #[serde(default)]
    path_regex: String,
    #[serde(default)]
    age: Recipients,
    #[serde(default)]
    key_groups: Vec<KeyGroup>,
    #[serde(default)]
    mac_only_encrypted: bool,
    #[serde(flatten)]
    rule: RuleFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct KeyGroup {
    #[serde(default)]
    age: Recipients,
}

/// Recipients as a list or a comma-separated string.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Recipients {
    Text(String),
    List(Vec<String>),
}

impl Default for Recipients {
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

impl CreationRule {
    fn recipients(&self) -> Vec<String> {
        let all = std::iter::once(&self.age).chain(self.key_groups.iter().map(|group| &group.age));
        let each = |recipients: &Recipients| match recipients {
            Recipients::Text(text) => text.split(',').map(|r| r.trim().to_owned()).collect(),
            Recipients::List(list) => list.clone(),
        };
        let all: Vec<String> = all.flat_map(each).collect();
        all.into_iter().filter(|recipient| !recipient.is_empty()).collect()
    }
}

/// The rule for a file: the first one that matches in the nearest `.sops.yaml` above the file.
fn rules_for(file: &Path) -> Result<Option<CreationRule>, Error> {
    let wrong = |e: std::io::Error| Error::yours(format!("{}: {e}", file.display()));
    let full = file.canonicalize().map_err(wrong)?;
    let Some(folder) = full.ancestors().skip(1).find(|dir| dir.join(RULES_FILE).is_file()) else {
        return Ok(None);
    };
    let path = folder.join(RULES_FILE);
    let text = read(&path)?;
    let inside = full.strip_prefix(folder).unwrap_or(&full).to_string_lossy().into_owned();
    rule_of(&text, &inside).map_err(|why| Error::yours(format!("{}: {why}", path.display())))
}

fn rule_of(text: &str, path: &str) -> Result<Option<CreationRule>, String> {
    let rules: Rules = read_yaml(text.as_bytes())?;
    for rule in rules.creation_rules {
        let regex = regex::Regex::new(&rule.path_regex);
        let regex = regex.map_err(|_| {
            format!("path_regex: {:?} is not a valid regular expression", rule.path_regex)
        })?;
        if regex.is_match(path) {
            return Ok(Some(rule));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: &str = "
creation_rules:
  - path_regex: ^prod/.*\\.yaml$
    age: age1a, age1b
    encrypted_regex: ^data$
  - path_regex: ^groups/
    mac_only_encrypted: true
    key_groups: [{age: [age1c]}]
  - age: [age1d]
stores: {yaml: {indent: 2}}
";

    /// A file must be sealed only for the recipients that the repository specifies.
    #[test]
    fn first_matching_sops_creation_rule_applies() {
        let check = |path: &str| {
            let rule = rule_of(RULES, path).unwrap().unwrap();
            let field = rule.rule.rule().unwrap().map(|rule| rule.field().1.to_owned());
            (rule.recipients().join("+"), field, rule.mac_only_encrypted)
        };
        assert_eq!(check("prod/a.yaml"), ("age1a+age1b".into(), Some("^data$".into()), false));
        assert_eq!(check("groups/a.json"), ("age1c".into(), None, true));
        assert_eq!(check("a.yaml"), ("age1d".into(), None, false));
        assert!(rule_of("creation_rules: [{path_regex: '^x'}]", "a").unwrap().is_none());
        assert!(rule_of("creation_rules: [{path_regex: '('}]", "a").is_err());
    }

    #[test]
    fn seal_uses_the_nearest_sops_config_and_encrypts_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("age.key");
        let recipient = new_key(&key).unwrap();
        assert_eq!(new_key(&key).unwrap_err().kind, crate::cli::Kind::Usage);
        std::fs::create_dir_all(dir.path().join("apps/web")).unwrap();
        let write = |path: &str, text: &str| std::fs::write(dir.path().join(path), text).unwrap();
        write(RULES_FILE, "creation_rules: [{age: age1far}]");
        write(
            "apps/.sops.yaml",
            &format!("\u{feff}creation_rules: [{{path_regex: ^web/, age: {recipient}}}]\r\n"),
        );
        let file = dir.path().join("apps/web/db.yaml");
        std::fs::write(
            &file,
            "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {a: hunter2}\n",
        )
        .unwrap();
        let command = Command {
            values: false,
            file: Some(file.clone()),
            in_place: true,
            recipients: Vec::new(),
            encrypted_regex: None,
            keygen: None,
            access: Access::default(),
        };
        tokio::runtime::Runtime::new().unwrap().block_on(run(&command)).unwrap();
        let sealed = std::fs::read_to_string(&file).unwrap();
        assert!(sealed.contains(&recipient) && !sealed.contains("hunter2"), "{sealed}");
        let keyring = sops::Keyring::parse(&std::fs::read_to_string(&key).unwrap()).unwrap();
        let result = crate::render::render_file("db.yaml", sealed.as_bytes());
        assert_eq!(result.sealed.iter().flat_map(|file| keyring.prove(file)).count(), 0);
    }
}
