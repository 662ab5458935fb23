// Ids, owners and keys are compared exactly, so a space around one matters although nobody can see it.

const OUTER_SPACES = /^[\s\u200b]+|[\s\u200b]+$/g;

/** Return a name with a visible sign for each space around it. */
export const shownName = (name) => name.replace(OUTER_SPACES, (spaces) => "␣".repeat(spaces.length));

/** Return a typed name without the spaces around it. The signs of `shownName` stand for real spaces. */
export function typedName(text, storedNames = []) {
  const trimmed = text.replace(OUTER_SPACES, "");
  const stored = storedNames.find((name) => shownName(name) === trimmed);
  return stored ?? trimmed.replace(/^␣+|␣+$/g, (signs) => " ".repeat(signs.length));
}

/** Return the attributes of a queue's key, which is a name, a list of names or null. */
export const keyParts = (key) => [key ?? []].flat();
