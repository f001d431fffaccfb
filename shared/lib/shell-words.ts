const QUOTED = /'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)/gs;
const WORD = new RegExp(String.raw`(?:${QUOTED.source}|[^\s'"\\])+`, "gs");

/** Splits text into words as a POSIX shell does, but expands nothing. Returns null if a quote is not closed. */
export function shellWordsOf(text: string): string[] | null {
  if (text.replaceAll(WORD, "").trim() !== "") return null;
  return (text.match(WORD) ?? []).map((word) =>
    word.replaceAll(
      QUOTED,
      (_all, single?: string, double?: string, escaped?: string) =>
        single ?? double?.replaceAll(/\\(["\\$`])/g, "$1") ?? escaped ?? "",
    ),
  );
}
