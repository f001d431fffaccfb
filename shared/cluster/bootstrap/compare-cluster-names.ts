/** Compares names of clusters as DNS names, in which case and a trailing dot mean nothing. */
export function isSameClusterName(a: string, b: string): boolean {
  return canonical(a) === canonical(b);
}

function canonical(name: string): string {
  return name.toLowerCase().replace(/\.$/, "");
}
