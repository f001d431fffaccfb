/**
 * Whether muster may have chosen a proxy port that has no record of its origin. Before 0.6.0, it took the first free
 * port from 10000, and stored only the number.
 */
export function isLikeChosenPort(port: number): boolean {
  return port >= 10_000 && port < 11_000;
}
