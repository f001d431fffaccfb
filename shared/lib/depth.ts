/**
 * Whether arrays and objects nest deeper than `limit` levels (a bare value has none). Walks without recursion, so that
 * the answer does not depend on the size of the stack; JSON.stringify and canonicalJson do recurse.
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

/** The same check for a JSON text before it is parsed, in one pass and without allocating. */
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
