/** Copies the named fields of an object, except those that are undefined. */
export function pickFields<T extends object, K extends keyof T>(object: T, names: readonly K[]): Pick<T, K> {
  const given = names.filter((name) => object[name] !== undefined);
  return Object.fromEntries(given.map((name) => [name, object[name]])) as Pick<T, K>;
}
