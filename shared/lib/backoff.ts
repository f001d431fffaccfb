/** Returns an exponential backoff delay: `firstMs` for retry 0, doubled for each later retry, up to `maxMs`. */
export function backoffMs(retry: number, firstMs: number, maxMs: number): number {
  return Math.min(firstMs * 2 ** retry, maxMs);
}
