import type { Scram } from "#agent/ports/credentials.ts";

/** SCRAM wrapper for one handshake that delays the client proof until `release` is called. */
export interface HeldProof {
  readonly scram: Scram;
  /** Resolves when the server requests the client proof. */
  readonly asked: Promise<void>;
  release(): void;
}

export function heldProof(scram: Scram): HeldProof {
  const asked = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  const holding: Scram = {
    server: (...args) => scram.server(...args),
    client: (credentials) => {
      const client = scram.client(credentials);
      return {
        first: client.first,
        prove: async (...args) => {
          asked.resolve();
          await released.promise;
          return client.prove(...args);
        },
      };
    },
  };
  return { scram: holding, asked: asked.promise, release: () => released.resolve() };
}
