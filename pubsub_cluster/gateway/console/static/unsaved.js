// Asks before the open editor's changes are discarded. The page has at most one editor at a time.

let isEdited = () => false;

/** Watch an editor for as long as it is on the page; return a function that tells whether it was edited. */
export function watchEdits(node, readValues) {
  const initial = JSON.stringify(readValues());
  isEdited = () => node.isConnected && JSON.stringify(readValues()) !== initial;
  return isEdited;
}

export const hasUnsavedEdits = () => isEdited();

export const mayDiscardEdits = () => !isEdited() || confirm("Discard your changes?");

addEventListener("beforeunload", (event) => {
  if (isEdited()) event.preventDefault();
});
