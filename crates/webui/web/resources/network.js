// The details of Services, Ingresses, Gateways and HTTPRoutes.

import { h } from '../draw.js';
import { state } from '../parts.js';
import { listed } from './cache.js';
import { chips, link, pairs, tableSection } from './fields.js';

/** @import { Fields } from './api.js' */
/** @import { Describe } from './details.js' */

/** @param {Fields} [status] */
const addresses = (status) =>
  (status?.loadBalancer?.ingress ?? []).map((/** @type {Fields} */ { ip, hostname }) => ip ?? hostname);

/** @type {Describe} */
export function service({ metadata: { namespace, name }, spec, status }) {
  const slices = spec.externalName ? undefined : listed('EndpointSlice', namespace, `kubernetes.io/service-name=${name}`);
  const endpoints = slices
    ?.flatMap((slice) => slice.endpoints ?? [])
    .map((each) => [
      h('code', each.addresses.join(', ')),
      each.conditions?.ready === false ? state('bad', 'NotReady') : state('good', 'Ready'),
      link('Pod', namespace, each.targetRef?.name),
      each.nodeName,
    ]);
  const ports = spec.ports?.map((/** @type {Fields} */ each) => [
    `${each.port}/${each.protocol}`,
    each.name ?? '–',
    each.targetPort,
    each.nodePort ?? '–',
  ]);
  return {
    facts: {
      Type: spec.type,
      'Cluster IP': chips(spec.clusterIPs),
      'External IP': chips([...addresses(status), ...(spec.externalIPs ?? [])]),
      'External name': spec.externalName,
      'DNS name': chips([`${name}.${namespace}.svc`]),
      Selector: pairs(spec.selector),
    },
    sections: [
      tableSection('Ports', ['Port', 'Name', 'Target port', 'Node port'], ports),
      tableSection('Endpoints', ['Address', 'State', 'Pod', 'Node'], endpoints, 'No endpoints.'),
    ],
  };
}

/** @type {Describe} */
export function ingress({ metadata: { namespace }, spec, status }) {
  const backend = (/** @type {Fields} */ { service: to, resource }) =>
    to
      ? [link('Service', namespace, to.name), `:${to.port?.number ?? to.port?.name}`]
      : link(resource?.kind, namespace, resource?.name);
  const rules = spec.rules?.flatMap((/** @type {Fields} */ { host = '*', http }) =>
    (http?.paths ?? []).map((/** @type {Fields} */ each) => [
      host,
      h('code', each.path ?? '/'),
      each.pathType,
      backend(each.backend),
    ]),
  );
  const tls = spec.tls?.map((/** @type {Fields} */ { hosts = ['*'], secretName }) => [
    hosts.join(', '),
    link('Secret', namespace, secretName),
  ]);
  return {
    facts: {
      'Ingress class': spec.ingressClassName,
      Address: chips(addresses(status)),
      'Default backend': spec.defaultBackend && backend(spec.defaultBackend),
    },
    sections: [
      tableSection('Rules', ['Host', 'Path', 'Path type', 'Backend'], rules),
      tableSection('TLS', ['Hosts', 'Secret'], tls),
    ],
  };
}

/** @type {Describe} */
export function httpRoute({ metadata, spec }) {
  /** @type {(fallback: string, references?: Fields[]) => unknown} */
  const links = (fallback, references = []) =>
    references.map(({ kind = fallback, namespace = metadata.namespace, name, port, weight }) =>
      h('div', link(kind, namespace, name), port && `:${port}`, references.length > 1 && weight >= 0 && ` (weight ${weight})`),
    );
  const match = (/** @type {Fields} */ { method, path, headers = [], queryParams = [] }) => [
    `${method ?? ''} ${path?.type ?? 'PathPrefix'} ${path?.value ?? '/'}`.trim(),
    ...headers.map((/** @type {Fields} */ { name, value }) => `${name}: ${value}`),
    ...queryParams.map((/** @type {Fields} */ { name, value }) => `?${name}=${value}`),
  ];
  const rules = spec.rules?.map((/** @type {Fields} */ { matches = [{}], filters = [], backendRefs }) => [
    matches.map((/** @type {Fields} */ each) => h('div', chips(match(each)))),
    filters.map((/** @type {Fields} */ { type }) => type).join(', ') || '–',
    links('Service', backendRefs),
  ]);
  return {
    facts: { Hostnames: chips(spec.hostnames), Gateways: links('Gateway', spec.parentRefs) },
    sections: [tableSection('Rules', ['Matches', 'Filters', 'Backends'], rules)],
  };
}

/** @type {Describe} */
export function gateway({ spec, status }) {
  const listeners = spec.listeners?.map((/** @type {Fields} */ each) => [each.name, each.protocol, each.port, each.hostname ?? '*']);
  return {
    facts: {
      'Gateway class': spec.gatewayClassName,
      Address: chips(status?.addresses?.map((/** @type {Fields} */ { value }) => value)),
    },
    sections: [tableSection('Listeners', ['Name', 'Protocol', 'Port', 'Hostname'], listeners)],
  };
}
