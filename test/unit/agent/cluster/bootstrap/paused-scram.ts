import type { Scram } from "#agent/ports/credentials.ts";

/** SCRAM wrapper for one handshake that delays the client proof until `release` is called. */
export interface PausedScram {
  readonly scram: Scram;
  /** Resolves when the server requests the client proof. */
  readonly proofRequested: Promise<void>;
  release(): void;
}

export function pausedScram(scram: Scram): PausedScram {
  const proofRequested = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  const holding: Scram = {
    server: (...args) => scram.server(...args),
    client: (credentials) => {
      const client = scram.client(credentials);
      return {
        first: client.first,
        prove: async (...args) => {
          proofRequested.resolve();
          await released.promise;
          return client.prove(...args);
        },
      };
    },
  };
  return { scram: holding, proofRequested: proofRequested.promise, release: () => released.resolve() };
}
