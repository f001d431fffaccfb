/** Compares names ignoring case, a trailing DNS dot, surrounding spaces and Unicode normalization form. */
export function looksLike(a: string, b: string): boolean {
  return a === b || plain(a) === plain(b);
}

/** Returns a predicate for records with an equivalent name. Caches each record's normalized name. */
export function isCalledLike(name: string): (record: { readonly name: string }) => boolean {
  const wanted = plain(name);
  return (record) => {
    const known = PLAIN.get(record);
    if (known !== undefined) return known === wanted;
    PLAIN.set(record, plain(record.name));
    return PLAIN.get(record) === wanted;
  };
}

const PLAIN = new WeakMap<object, string>();

function plain(name: string): string {
  return name.normalize("NFKC").trim().toLowerCase().replace(/\.$/, "");
}
