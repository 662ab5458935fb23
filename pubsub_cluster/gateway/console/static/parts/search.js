// Shows an expression as it was typed, and edits the settings of a search.

import { badge, element, field } from "../dom.js";
import { drawings } from "./areas.js";

/** The setting, its label and its default, and its other value. */
const SWITCHES = [
  ["syntax", "Simple syntax", "full", "simple"],
  ["exact_quotes", "Stems in quotes", true, false],
  ["match_case", "Capitals in quotes", false, true],
  ["ignore_accents", "Exact accents", true, false],
];

/** The simple syntax has other defaults for quotes. */
const inEffect = (settings) =>
  settings.syntax === "simple" ? { exact_quotes: false, match_case: true, ...settings } : settings;

export function expressionSummary(expression) {
  const outlines = drawings(expression.outlines);
  return outlines ? element("span.with-outlines", outlines, typed(expression)) : typed(expression);
}

function typed({ text, dialect, settings, filter }) {
  if (!settings) return element("code.clamp", dialect && [badge("neutral", dialect), " "], text);
  const label = [
    `Search in ${settings.fields?.join(", ") ?? "all attributes"}`,
    settings.stemmed && `${settings.stemmed} stems`,
    ...SWITCHES.map(([name, title, , on]) => settings[name] === on && title.toLowerCase()),
  ];
  return element(
    "span.search",
    element("span.clamp", text),
    filter ? element("code.clamp", filter) : null,
    element("small.clamp", label.filter(Boolean).join(" · ")),
  );
}

/** `value()` keeps each stored setting until its control is changed. */
export function searchSettings(stored, areas, onChange) {
  const settings = { ...stored?.settings };
  const input = (name, properties, read) =>
    element("input", {
      ...properties,
      oninput: ({ target }) => {
        settings[name] = read(target);
        showSwitches();
        onChange();
      },
    });
  const fields = input(
    "fields",
    { value: settings.fields?.join(", ") ?? "", placeholder: "All attributes" },
    ({ value }) => value.match(/[^,\s][^,]*/g)?.map((one) => one.trim()),
  );
  const stemmed = input(
    "stemmed",
    { value: settings.stemmed ?? "", placeholder: "None, or english, …" },
    ({ value }) => value.trim() || undefined,
  );
  const boxes = SWITCHES.map(([name, , off, on]) =>
    input(name, { type: "checkbox" }, (box) => (box.checked ? on : off)),
  );
  const showSwitches = () =>
    SWITCHES.forEach(([name, , , on], at) => (boxes[at].checked = inEffect(settings)[name] === on));
  showSwitches();
  const switches = SWITCHES.map(([, title], at) => element("label.row.choice", boxes[at], title));
  const filter = element("textarea", {
    value: areas.fold(stored?.filter ?? ""),
    rows: stored?.filter ? 4 : 1,
    spellcheck: false,
    placeholder: "Optional: price < 900",
    oninput: () => onChange(),
  });
  const node = element(
    "div.stack",
    element("div.row", field("Fields", fields), field("Stems", stemmed)),
    element("div.row", switches),
    field("Filter", filter),
  );
  // A filter stays in sight in another dialect, so that saving refuses it instead of dropping it.
  const show = (dialect) => (node.hidden = dialect !== "search" && !filter.value.trim());
  return { node, show, value: () => (node.hidden ? {} : { settings, filter: areas.unfold(filter.value) }) };
}
