// The form for a user whom the server does not know by a certificate.

import { forget } from './access.js';
import { cluster, reconnect } from './cluster.js';
import { h } from './draw.js';
import { forgetToken, keepToken, token } from './server.js';

/** The form, or the sentence of the server when it knows the user and refuses the request. */
export function login() {
  const { status, message } = cluster.refusal;
  const refused = status === 403 ? message : token() && 'The server rejected this token.';
  const submit = (event) => {
    event.preventDefault();
    keepToken(new FormData(event.target).get('token').trim());
    enter();
  };
  return h(
    'form',
    { class: 'login', onsubmit: submit },
    h('h1', { tabindex: '-1' }, 'Log in'),
    refused ? h('p', { class: 'error', role: 'alert' }, refused) : null,
    status === 403 ? h('p', h('a', { href: '#/graphs' }, 'Open the graphs of one of your namespaces')) : null,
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
  cluster.refusal = null;
  reconnect();
}

/** Forgets the token, and everything that was seen with it. */
export function leave() {
  forgetToken();
  location.reload();
}
