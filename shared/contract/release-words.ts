import type { Release } from "./releases.ts";

// A release in words, for the CLI and the dashboard. The browser also loads this file, so it must not import TypeBox.

const VALUE_CHARS_MAX = 60;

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
    ({ field, from, to }) => `${field}: ${showValue(from)} ${arrow} ${showValue(to)}`,
  );
  return [...causes[cause], ...fields];
}

function showValue(value: unknown): string {
  if (value === null) return "(none)";
  const text = typeof value === "string" && value !== "" ? value : JSON.stringify(value);
  return text.length > VALUE_CHARS_MAX ? `${text.slice(0, VALUE_CHARS_MAX).toWellFormed()}…` : text;
}
