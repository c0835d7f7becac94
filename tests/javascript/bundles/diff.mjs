export { parsePatch, structuredPatch } from 'diff';
