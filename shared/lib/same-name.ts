/**
 * Whether two names look the same to people: letter case, a final dot (as DNS writes a full name), spaces around it and the ways in which
 * Unicode writes one letter make no difference.
 */
export function looksLike(a: string, b: string): boolean {
  return a === b || plain(a) === plain(b);
}

/** The same for one name and many records, each of which is asked again and again. */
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
