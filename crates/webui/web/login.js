// The form for a user whom the server does not know by a certificate.

import { forget } from './access.js';
import { cluster, reconnect } from './cluster.js';
import { h } from './draw.js';
import { signInButtons, signInError } from './oidc.js';
import { chooseNamespace, chosenNamespace, forgetNamespace } from './scope.js';
import { forgetToken, keepToken, session, token } from './server.js';

/** Offers to sign in or paste a token, or asks for a namespace if the server knows the user and rejects the request. */
export const login = () => (cluster.refusal.status === 403 ? namespaceForm() : tokenForm());

/** The attributes of a field for a namespace: a restricted user may not list them. */
export const NAMESPACE_FIELD = { name: 'namespace', spellcheck: 'false', autocapitalize: 'off' };

export function submitNamespace(event) {
  event.preventDefault();
  chooseNamespace(new FormData(event.target).get('namespace'));
}

function namespaceForm() {
  const chosen = chosenNamespace();
  return h(
    'form',
    { class: 'login', key: 'namespace', onsubmit: submitNamespace },
    h('h1', { tabindex: '-1' }, 'Choose a namespace'),
    h('p', 'You cannot read the whole cluster. Enter one of your namespaces.'),
    chosen ? h('p', { class: 'error', role: 'alert' }, `You cannot list the pods and events of ${chosen}.`) : null,
    h('label', 'Namespace', h('input', { ...NAMESPACE_FIELD, required: true })),
    h('div', { class: 'buttons' }, h('button', { class: 'main' }, 'Open')),
  );
}

/** Why the token that the tab has does not work. */
function rejection() {
  const { issuer, error } = session() ?? {};
  if (error) return `Your session could not be renewed: ${error}`;
  if (issuer) return `The token from ${issuer} has expired, or the server does not accept it.`;
  return token() && 'The server rejected this token.';
}

function tokenForm() {
  const refused = signInError.message || rejection();
  const submit = (event) => {
    event.preventDefault();
    signInError.message = '';
    keepToken(new FormData(event.target).get('token').trim());
    enter();
  };
  return h(
    'form',
    { class: 'login', onsubmit: submit },
    h('h1', { tabindex: '-1' }, 'Log in'),
    refused ? h('p', { class: 'error', role: 'alert', key: 'error' }, refused) : null,
    signInButtons(),
    h('label', 'Token', h('input', { name: 'token', type: 'password', required: true, autocomplete: 'off' })),
    h(
      'p',
      { class: 'quiet' },
      'Create a token with ',
      h('code', 'kubectl create token NAME'),
      ', or run ',
      h('code', 'mainstay ui'),
      ' to log in with your kubeconfig.',
    ),
    h('div', { class: 'buttons' }, h('button', { class: 'main' }, 'Log in')),
  );
}

/** Asks for everything as another user. */
function enter() {
  forget();
  forgetNamespace();
  cluster.refusal = null;
  reconnect();
}

/** Forgets the token, and everything that was seen with it. */
export function leave() {
  forgetToken();
  forgetNamespace();
  location.reload();
}
