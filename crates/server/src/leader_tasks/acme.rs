//! Orders certificates from the configured ACME server while this server is the leader.
//!
//! `controllers::acme` finds the certificates that are due and stores the results; nodes respond to
//! the ACME server's challenges (RFC 8555, HTTP-01). Orders are rare, so one runs at a time.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::body::Bytes;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use config::AcmeConfig;
use controllers::{acme, acme::CertificateOrder};
use hyper::{Request, Uri, header};
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, BodyWrapper, BytesResponse,
    CertificateIdentifier, ChallengeType, ExternalAccountKey, HttpClient, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use model::{Revision, Timestamp};
use pki::{ExternalClient, TrustAnchors};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use state::Command;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{acme_timing, dispatch::Dispatch};
use crate::{Error, Store, clock, notifications::is_this_machine};

/// Timeout for one response from the ACME server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for an order: the ACME server validates every host and then signs.
const ORDER_MAX: Duration = Duration::from_secs(300);

/// Maximum wait for nodes to receive the challenge responses. The ACME server may query a slower
/// node too early; the order then fails and is retried.
const LEARN_MAX: Duration = Duration::from_secs(10);

/// The time between two checks while the cluster changes constantly.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The longest time between two checks while the cluster does not change.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// Seconds between two requests for a certificate's renewal information, as Let's Encrypt asks.
const RENEWAL_CHECK_SECONDS: i64 = 6 * 3600;

/// The problem type that an ACME server returns for an unknown account.
const UNKNOWN_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// An ACME server, and the data for the cluster's account there.
pub(crate) struct Acme {
    directory: String,
    contact: Option<String>,
    external: Option<(String, Vec<u8>)>,
    http: Http,
}

/// Sends requests to the ACME server.
#[derive(Clone)]
struct Http {
    client: ExternalClient,
    /// The latest `Retry-After` from an error response; the ACME library does not return it.
    retry_after: Arc<Mutex<Option<Timestamp>>>,
}

impl HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let Self { client, retry_after } = self.clone();
        Box::pin(async move {
            let other = |why: String| instant_acme::Error::Other(why.into());
            let address = request.uri().authority().map(ToString::to_string).unwrap_or_default();
            let answering = client.send(request, RESPONSE_TIMEOUT);
            let late = |_| other(format!("{address} did not respond within {RESPONSE_TIMEOUT:?}"));
            let response = timeout(RESPONSE_TIMEOUT, answering).await.map_err(late)?;
            let response = response.map_err(|e| other(format!("{address}: {e}")))?;
            let wait = response.headers().get(header::RETRY_AFTER).and_then(|v| v.to_str().ok());
            if let Some(wait) = wait.filter(|_| !response.status().is_success()) {
                let at = acme_timing::retry_after(wait, clock::now());
                *retry_after.lock().unwrap_or_else(PoisonError::into_inner) = at;
            }
            Ok(BytesResponse::from(response))
        })
    }
}

impl Acme {
    /// Reads the configuration, without contacting the ACME server. `None` without a directory.
    pub(crate) fn new(config: &AcmeConfig) -> Result<Option<Self>, Error> {
        let wrong = |what: &str| Error::Config(format!("acme.{what}"));
        let Some(directory) = config.directory.clone() else { return Ok(None) };
        let url: Uri = directory.parse().map_err(|_| wrong("directory: invalid URL"))?;
        let host = url.host().unwrap_or_default();
        match url.scheme_str() {
            Some("https") if !host.is_empty() => {}
            Some("http") if is_this_machine(host) => {}
            _ => return Err(wrong("directory: must have the form https://host/path")),
        }
        if !config.agree_to_terms {
            let text = "agreeToTerms: set to true after reading the ACME server's terms of service";
            return Err(wrong(text));
        }
        let external = config.external_account.as_ref().map(|account| {
            let text = crate::configuration::files::read(
                "acme.externalAccount.keyFile",
                &account.key_file,
            )?;
            let key = URL_SAFE_NO_PAD.decode(text.trim().trim_end_matches('='));
            let key = key.map_err(|_| wrong("externalAccount.keyFile: invalid base64url"))?;
            Ok::<_, Error>((account.id.clone(), key))
        });
        let tls = match url.scheme_str() {
            Some("https") => {
                let tls = TrustAnchors::file_or_system(config.ca_file.as_deref()).client();
                Some(tls.map_err(|why| wrong(&format!("caFile: {why}")))?)
            }
            _ => None,
        };
        Ok(Some(Self {
            directory,
            contact: config.email.as_ref().map(|email| format!("mailto:{email}")),
            external: external.transpose()?,
            http: Http { client: ExternalClient::new(tls), retry_after: Arc::default() },
        }))
    }

    /// Orders the certificates that are due, until `stop`.
    pub(crate) async fn run(self, store: Store, agents: Dispatch, stop: CancellationToken) {
        let (mut views, mut roles) = (store.views(), store.roles());
        let mut check_renewals_at = Timestamp(0);
        loop {
            let view = views.borrow_and_update().clone();
            let is_leader = roles.borrow_and_update().is_leader;
            let now = clock::now();
            let (orders, wake) =
                if is_leader { acme::due(&view, &self.directory, now) } else { Default::default() };
            drop(view);
            if let Some(order) = orders.first() {
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = self.fill(&store, &agents, order) => {}
                }
                continue;
            }
            if is_leader && now >= check_renewals_at {
                check_renewals_at = now.plus_seconds(RENEWAL_CHECK_SECONDS);
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = self.check_renewals(&store) => {}
                }
                continue;
            }
            let pause = wake.map_or(CHECK_INTERVAL_MAX, |at| {
                let milliseconds = u64::try_from(at.0 - now.0).unwrap_or_default();
                Duration::from_millis(milliseconds).min(CHECK_INTERVAL_MAX)
            });
            let changed = async {
                tokio::select! {
                    changed = views.changed() => changed,
                    changed = roles.changed() => changed,
                    () = tokio::time::sleep(pause) => Ok(()),
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = changed => if changed.is_err() { return },
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Advances the renewals that the ACME server wants earlier, as for a revoked certificate.
    async fn check_renewals(&self, store: &Store) {
        let issued = acme::issued(&store.view(), &self.directory, clock::now());
        if issued.is_empty() {
            return;
        }
        let client = &self.http.client;
        let endpoint = match acme_timing::renewal_endpoint(client, &self.directory).await {
            Ok(Some(endpoint)) => endpoint,
            Ok(None) => return,
            Err(error) => {
                return tracing::warn!(
                    event = "no renewal information", %error,
                    "cannot get ACME renewal information; keeping the current renewal schedule"
                );
            }
        };
        for (order, chain) in issued {
            let Some(id) = pki::renewal_id(&chain) else { continue };
            match acme_timing::renewal_time(client, &endpoint, &id).await {
                Ok(at) => {
                    write(store, acme::advance_renewal(&store.view(), &order, at)).await;
                }
                Err(error) => {
                    tracing::warn!(
                        event = "no renewal information", secret = %order.secret, %error,
                        "cannot get ACME renewal information; keeping the current renewal schedule"
                    );
                    // Orders are blocked in the meantime, so an unreachable server is not queried
                    // for each certificate.
                    if error.is::<pki::HttpRequestError>() {
                        return;
                    }
                }
            }
        }
    }

    /// Orders one certificate, and stores the result.
    async fn fill(&self, store: &Store, agents: &Dispatch, order: &CertificateOrder) {
        let secret = &order.secret;
        // An attempt can only start after it has been stored.
        if !write(store, acme::begin(&store.view(), order, clock::now())).await {
            tokio::time::sleep(LOOK_EVERY).await;
            return;
        }
        tracing::info!(event = "certificate ordered", %secret);
        let ordering = timeout(ORDER_MAX, self.order(store, agents, order)).await;
        let outcome = ordering.unwrap_or_else(|_| Err("the order timed out".to_owned()));
        let retry_after =
            self.http.retry_after.lock().unwrap_or_else(PoisonError::into_inner).take();
        let commands = match &outcome {
            Ok((chain, key)) => acme::finish(&store.view(), order, chain, key),
            Err(why) => {
                tracing::warn!(event = "certificate not issued", %secret, why);
                acme::fail(&store.view(), order, why, retry_after)
            }
        };
        write(store, commands).await;
    }

    /// The chain and the key of a new certificate, or the reason of the failure and advice.
    async fn order(
        &self,
        store: &Store,
        agents: &Dispatch,
        order: &CertificateOrder,
    ) -> Result<(String, String), String> {
        if let Some(host) = order.hosts.iter().find(|host| host.contains('*')) {
            return Err(format!(
                "{host}: a wildcard certificate requires access to the DNS zone; list the hosts individually, or \
                 provide the Secret yourself"
            ));
        }
        let hosts: Vec<Identifier> = order.hosts.iter().cloned().map(Identifier::Dns).collect();
        let new = NewOrder::new(&hosts);
        let account = self.account(store).await?;
        // Let's Encrypt exempts the replacement of a certificate from its rate limits (RFC 9773). A
        // server may not support that, or not know the certificate; then a plain order follows.
        let mut renewal = None;
        if let Some(previous) = previous_certificate(store, order) {
            renewal = account.new_order(&NewOrder::new(&hosts).replaces(previous)).await.ok();
        }
        let ordered = match renewal {
            Some(renewal) => Ok(renewal),
            None => account.new_order(&new).await,
        };
        let mut order = match ordered {
            Err(instant_acme::Error::Api(problem))
                if problem.r#type.as_deref() == Some(UNKNOWN_ACCOUNT) =>
            {
                tracing::warn!(event = "ACME account unknown, registering again");
                self.register(store).await?.new_order(&new).await.map_err(words)?
            }
            order => order.map_err(words)?,
        };
        let mut answers = BTreeMap::new();
        let mut all = order.authorizations();
        while let Some(next) = all.next().await {
            let mut authorization = next.map_err(words)?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let challenge = authorization.challenge(ChallengeType::Http01);
            let challenge =
                challenge.ok_or("the ACME server does not offer an HTTP-01 challenge")?;
            let text = challenge.key_authorization().as_str().to_owned();
            answers.insert(challenge.token.clone(), text);
        }
        if !write(store, acme::answer(&store.view(), &answers)).await {
            return Err("cannot store the ACME challenge responses".to_owned());
        }
        learned(agents, store.view().revision()).await;
        if let Err(error) = set_ready(&mut order).await {
            return Err(refusal(&mut order, &words(error)).await);
        }
        let polling = RetryPolicy::default().timeout(ORDER_MAX);
        match order.poll_ready(&polling).await {
            Ok(OrderStatus::Ready | OrderStatus::Valid) => {}
            Ok(_) => return Err(refusal(&mut order, "the order was rejected").await),
            Err(error) => return Err(refusal(&mut order, &words(error)).await),
        }
        let key = order.finalize().await.map_err(words)?;
        let chain = order.poll_certificate(&polling).await.map_err(words)?;
        Ok((chain, key))
    }

    /// The cluster's account, which the first order creates.
    async fn account(&self, store: &Store) -> Result<Account, String> {
        let known = acme::account(&store.view()).map(str::to_owned);
        let is_here = |text: &String| {
            let value: Option<serde_json::Value> = serde_json::from_str(text).ok();
            value.is_some_and(|value| value["directory"] == self.directory.as_str())
        };
        let stored = known
            .filter(is_here)
            .and_then(|text| Some((serde_json::from_str::<AccountCredentials>(&text).ok()?, text)));
        let Some((credentials, text)) = stored else { return self.register(store).await };
        let builder = Account::builder_with_http(Box::new(self.http.clone()));
        let account = builder.from_credentials(credentials).await.map_err(words)?;
        let wanted = self.contact.as_deref().unwrap_or_default();
        if acme::contact(&store.view()) != wanted {
            // A certificate does not depend on the contact; the next order tries again.
            match account.update_contacts(self.contact.as_deref().as_slice()).await {
                Ok(()) => {
                    write(store, acme::keep_account(&store.view(), &text, wanted)).await;
                }
                Err(error) => tracing::warn!(event = "ACME contact not updated", %error),
            }
        }
        Ok(account)
    }

    /// Creates an account, and stores it in place of any other.
    async fn register(&self, store: &Store) -> Result<Account, String> {
        let builder = Account::builder_with_http(Box::new(self.http.clone()));
        let contact: Vec<&str> = self.contact.as_deref().into_iter().collect();
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let external = self.external.as_ref();
        let external = external.map(|(id, key)| ExternalAccountKey::new(id.clone(), key));
        let creating = builder.create(&new, self.directory.clone(), external.as_ref());
        let (account, credentials) = creating.await.map_err(words)?;
        let text = serde_json::to_string(&credentials).map_err(|e| e.to_string())?;
        if !write(store, acme::keep_account(&store.view(), &text, &contact.concat())).await {
            return Err("cannot store the ACME account".to_owned());
        }
        Ok(account)
    }
}

/// Tells the ACME server that it can check the hosts.
async fn set_ready(order: &mut Order) -> Result<(), instant_acme::Error> {
    let mut all = order.authorizations();
    while let Some(next) = all.next().await {
        let mut authorization = next?;
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }
        if let Some(mut challenge) = authorization.challenge(ChallengeType::Http01) {
            challenge.set_ready().await?;
        }
    }
    Ok(())
}

/// Proposes commands; returns whether they were applied.
async fn write(store: &Store, commands: Vec<Command>) -> bool {
    if commands.is_empty() {
        return true;
    }
    match store.propose(commands).await {
        Ok(outcomes) => {
            let refused = outcomes.iter().find(|o| matches!(o, state::Outcome::Refused(_)));
            if let Some(refused) = refused {
                tracing::warn!(event = "certificate order not written", ?refused);
            }
            refused.is_none()
        }
        Err(error) => {
            tracing::warn!(event = "certificate order not written", %error);
            false
        }
    }
}

/// Waits until all nodes have programmed this revision, but not longer than [`LEARN_MAX`].
async fn learned(agents: &Dispatch, revision: Revision) {
    let mut reports = agents.reports();
    let all = reports.wait_for(|agents| agents.programmed() >= revision);
    // The order continues even if some nodes are late.
    let _late = timeout(LEARN_MAX, all).await.is_err();
}

/// The certificate that an order renews, if its Secret has one.
fn previous_certificate(
    store: &Store,
    order: &CertificateOrder,
) -> Option<CertificateIdentifier<'static>> {
    let chain = kinds::tls_secret(store.view().object(&order.secret)).ok()?.chain;
    let leaf = CertificateDer::from_pem_slice(&chain).ok()?;
    CertificateIdentifier::try_from(&leaf).ok().map(CertificateIdentifier::into_owned)
}

/// The reason why an order failed: the problem that the ACME server found at a host, or else
/// `other`.
async fn refusal(order: &mut Order, other: &str) -> String {
    let mut all = order.authorizations();
    while let Some(Ok(mut authorization)) = all.next().await {
        let Ok(state) = authorization.refresh().await else { continue };
        let host = state.identifier().to_string();
        let problem = state.challenges.iter().find_map(|challenge| challenge.error.as_ref());
        if let Some(problem) = problem {
            return format!(
                "{host}: {}. Port 80 of {host} must be routed to a node of this cluster",
                detail(problem).trim_end_matches('.')
            );
        }
    }
    format!("the ACME server did not issue the certificate: {other}")
}

fn detail(problem: &Problem) -> String {
    let text = problem.detail.clone().or_else(|| problem.r#type.clone());
    text.unwrap_or_else(|| "no reason given".to_owned())
}

fn words(error: instant_acme::Error) -> String {
    match error {
        instant_acme::Error::Api(problem) => detail(&problem),
        other => other.to_string(),
    }
}
