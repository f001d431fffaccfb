/** Compares names ignoring case, a trailing DNS dot, surrounding spaces and Unicode normalization form. */
export function areEquivalentNames(a: string, b: string): boolean {
  return a === b || normalizeName(a) === normalizeName(b);
}

/** Returns a predicate for records with an equivalent name. Caches each record's normalized name. */
export function hasEquivalentName(name: string): (record: { readonly name: string }) => boolean {
  const target = normalizeName(name);
  return (record) => {
    const cached = NORMALIZED_NAMES.get(record);
    if (cached !== undefined) return cached === target;
    NORMALIZED_NAMES.set(record, normalizeName(record.name));
    return NORMALIZED_NAMES.get(record) === target;
  };
}

const NORMALIZED_NAMES = new WeakMap<object, string>();

function normalizeName(name: string): string {
  return name.normalize("NFKC").trim().toLowerCase().replace(/\.$/, "");
}
