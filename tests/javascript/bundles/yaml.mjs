export { LineCounter, isMap, isScalar, isSeq, parseDocument, stringify } from 'yaml';
