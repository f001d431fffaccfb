/** This host's Redis Sentinel endpoint. */
export interface LocalSentinel {
  /** `HOST:PORT` of the Sentinel endpoint that Redis clients query, or null if not available yet. */
  readonly address: string | null;
  onChange(listener: () => void): Disposable;
}
