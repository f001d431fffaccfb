/**
 * Matches a channel against a `PSUBSCRIBE` pattern: `*`, `?`, `[abc]`, `[^a]`, `[a-z]` and backslash escapes. Time is
 * bounded by the product of both lengths.
 */
export function matchesGlob(pattern: string, channel: string): boolean {
  const parts = partsOf(pattern);
  let [part, at] = [0, 0];
  /** Backtracking point: on a mismatch, the last `*` consumes one more character. */
  let star: { readonly part: number; at: number } | null = null;
  while (at < channel.length) {
    const token = parts[part];
    if (token === "star") {
      star = { part, at };
      part += 1;
    } else if (token?.(channel[at] ?? "") === true) {
      part += 1;
      at += 1;
    } else if (star === null) return false;
    else {
      star.at += 1;
      [part, at] = [star.part + 1, star.at];
    }
  }
  return parts.slice(part).every((rest) => rest === "star");
}

type Part = "star" | ((char: string) => boolean);

function partsOf(pattern: string): readonly Part[] {
  const found = pattern.match(/\[(?:\\.|[^\]\\])*\]?|\\.|[^]/g) ?? [];
  return found.map((text): Part => {
    if (text === "*") return "star";
    if (text === "?") return () => true;
    if (text.startsWith("[")) return classOf(text);
    const literal = text.length > 1 ? text.slice(1) : text;
    return (char) => char === literal;
  });
}

function classOf(text: string): (char: string) => boolean {
  const inner = text.replace(/^\[/, "").replace(/\]$/, "");
  const isNot = inner.startsWith("^");
  const members = inner.slice(isNot ? 1 : 0).match(/\\.|[^\\]-[^\\]|[^]/g) ?? [];
  const has = (char: string): boolean =>
    members.some((member) => {
      if (member.length < 3) return member.at(-1) === char;
      const [from = "", , to = ""] = member;
      return from <= char && char <= to;
    });
  return (char) => has(char) !== isNot;
}
