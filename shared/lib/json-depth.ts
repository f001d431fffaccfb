/**
 * Whether arrays and objects nest deeper than `limit` (a scalar has depth 0). Iterative, so unlike `JSON.stringify` and
 * `canonicalJson` it does not depend on the stack size.
 */
export function nestsDeeperThan(value: unknown, limit: number): boolean {
  let level: object[] = isContainer(value) ? [value] : [];
  for (let depth = 1; level.length > 0; depth += 1) {
    if (depth > limit) return true;
    const next: object[] = [];
    for (const container of level) {
      for (const item of Object.values(container)) if (isContainer(item)) next.push(item);
    }
    level = next;
  }
  return false;
}

/** Whether unparsed JSON nests deeper than `limit`. Takes one pass and does not allocate. */
export function textNestsDeeperThan(json: string, limit: number): boolean {
  let depth = 0;
  let isInString = false;
  for (let at = 0; at < json.length && depth <= limit; at += 1) {
    const char = json[at];
    if (char === "\\") at += 1;
    else if (char === '"') isInString = !isInString;
    else if (isInString) continue;
    else if (char === "[" || char === "{") depth += 1;
    else if (char === "]" || char === "}") depth -= 1;
  }
  return depth > limit;
}

function isContainer(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}
