// A YAML editor: CodeMirror in a shadow root, where its styles are compatible with the content security policy.

import * as cm from '../vendor/codemirror.js';

const THEME = cm.EditorView.theme({
  '&': { maxHeight: 'max(16rem, 100dvh - 22rem)' },
  '&.cm-focused': { outline: 'none' },
  '.cm-scroller': { fontFamily: 'inherit', lineHeight: '1.6' },
  '.cm-content': { caretColor: 'var(--text)' },
  '.cm-gutters': { background: 'var(--surface)', color: 'var(--quiet)', border: 'none', padding: '0 0.5rem' },
  '.cm-activeLine': { background: 'var(--raised)' },
  '.cm-panels': { background: 'var(--raised)', color: 'inherit', borderColor: 'var(--line)', zIndex: '1' },
  '.cm-button, .cm-textfield': { background: 'var(--surface)', border: '1px solid var(--line)', font: 'inherit' },
  '.cm-searchMatch': { background: 'var(--busy-back)', outline: '1px solid var(--busy)' },
});

const COLORS = cm.HighlightStyle.define([
  { tag: cm.tags.propertyName, color: 'var(--accent)' },
  { tag: cm.tags.comment, color: 'var(--quiet)' },
]);

/** When typing replaces a selection, Chromium copies its colors to an inline style, which the policy blocks. */
const OVERTYPE = cm.EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    if (inputType !== 'insertText' || !data || view.state.selection.main.empty) return false;
    view.dispatch(view.state.replaceSelection(data), { userEvent: 'input.type', scrollIntoView: true });
    return true;
  },
});

/**
 * The editor keeps its text and its undo history while its `node` is outside the document. Tab is not bound,
 * so it moves the focus.
 * @param {string} doc
 * @param {{ onChange: () => void, onSubmit: () => void }} listeners
 */
export function createEditor(doc, { onChange, onSubmit }) {
  const node = Object.assign(document.createElement('div'), { className: 'yaml-editor' });
  const root = node.attachShadow({ mode: 'open' });
  // Typing must not trigger the page's keyboard shortcuts.
  node.addEventListener('keydown', (event) => event.stopPropagation());
  const run = () => {
    onSubmit();
    return true;
  };
  const submit = ['Mod-Enter', 'Mod-s'].map((key) => ({ key, run }));
  const extensions = [
    THEME,
    OVERTYPE,
    cm.yaml(),
    cm.syntaxHighlighting(COLORS),
    cm.lineNumbers(),
    cm.highlightActiveLine(),
    cm.history(),
    cm.keymap.of([...submit, ...cm.defaultKeymap, ...cm.historyKeymap, ...cm.searchKeymap]),
    cm.EditorView.contentAttributes.of({ 'aria-label': 'YAML editor', tabindex: '0' }),
    cm.EditorView.updateListener.of(({ docChanged }) => docChanged && onChange()),
  ];
  const view = new cm.EditorView({ doc, extensions, root, parent: root });
  return {
    node,
    text: () => view.state.doc.toString(),
    destroy: () => view.destroy(),
    /** @param {number} anchor */
    goTo(anchor) {
      view.dispatch({ selection: { anchor }, scrollIntoView: true });
      view.focus();
    },
  };
}
