export { LineCounter, isMap, isNode, isScalar, isSeq, parseDocument, stringify } from 'yaml';
