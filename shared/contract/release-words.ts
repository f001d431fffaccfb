import type { Release } from "./releases.ts";

// A release in words, for the CLI and the dashboard. The browser also loads this file, so it must not import TypeBox.

const VALUE_CHARS_MAX = 60;
/** The JSON of a masked variable or file. */
const MASKED = /^(?:\{"\w+":)?"\*{8}"\}?$/;

export function releaseStatusWords({ status }: Pick<Release, "status">): string {
  return status.replace("_", " ");
}

/** Says what a release has changed, with one text for each field. */
export function describeReleaseChanges({ cause, restores, changes }: Release, arrow = "->"): string[] {
  const causes = {
    create: ["first release"],
    update: changes?.length === 0 ? ["the same release again"] : [],
    restart: ["restart"],
    rollback: [restores === null ? "rollback" : `rollback to ${restores}`],
  };
  const fields = (cause === "create" ? [] : (changes ?? [])).map(
    (change) =>
      describeHiddenChange(change) ??
      `${change.field}: ${showValue(change.from)} ${arrow} ${showValue(change.to)}`,
  );
  return [...causes[cause], ...fields];
}

/** Says what happened to a field whose values are masked, since two masks show nothing. Null for other fields. */
export function describeHiddenChange({
  field,
  from,
  to,
}: NonNullable<Release["changes"]>[number]): string | null {
  const [before, after] = [JSON.stringify(from), JSON.stringify(to)];
  if (before === after) return `${field}: changed`;
  if (from === null && MASKED.test(after)) return `${field}: added`;
  if (to === null && MASKED.test(before)) return `${field}: removed`;
  return MASKED.test(before) && MASKED.test(after) ? `${field}: changed` : null;
}

function showValue(value: unknown): string {
  if (value === null) return "(none)";
  const text = typeof value === "string" && value !== "" ? value : JSON.stringify(value);
  return text.length > VALUE_CHARS_MAX ? `${text.slice(0, VALUE_CHARS_MAX).toWellFormed()}…` : text;
}
