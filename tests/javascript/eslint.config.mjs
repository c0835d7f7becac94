// Paths are relative to the repository root: see tests/runner/javascript.sh.

import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  {
    // Tests also have functions that run in the browser.
    languageOptions: { globals: globals.browser },
    rules: { eqeqeq: 'error', 'no-implied-eval': 'error', 'no-var': 'error', 'prefer-const': 'error' },
  },
  { files: ['tests/**/*.js'], languageOptions: { sourceType: 'commonjs', globals: globals.node } },
];
