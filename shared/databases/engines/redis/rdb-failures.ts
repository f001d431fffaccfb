/** Lines in the output of a Redis that cannot check or load an RDB file, and their causes. The first match counts. */
const CAUSES: readonly (readonly [RegExp, (detail: string) => string])[] = [
  [
    /Can't handle RDB format version (\d+)/,
    (version) =>
      `it has RDB version ${version}, which is too new for this database; upgrade the database first`,
  ],
  [
    /configured to handle more than (\d+) databases/,
    (count) => `it uses more than ${count} databases; raise their number with --option databases=N`,
  ],
  [
    /module data I can't load: no matching module (?:type )?'([\w-]{1,9})'/,
    (type) => `it holds data of the module type ${type}, and muster loads no modules`,
  ],
  [/Unexpected EOF reading RDB file/, () => "it is incomplete or damaged; copy it again"],
  [/RDB CRC error|Wrong RDB checksum/, () => "it is damaged: its checksum does not match"],
  [/RDB ERROR DETECTED ---\s+\[offset (\d{2,})\]/, (offset) => `it is damaged near byte ${offset}`],
];

/** Returns why Redis could not load an RDB file, or null if its output shows no known cause. */
export function explainRdbFailure(output: string): string | null {
  for (const [pattern, describe] of CAUSES) {
    const found = pattern.exec(output);
    if (found !== null) return describe(found[1] ?? "");
  }
  return null;
}
