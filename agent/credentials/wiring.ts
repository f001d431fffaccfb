import type { Clock } from "#agent/ports/clock.ts";
import type { LoginThrottle, JoinProofs, Passwords, Scram } from "#agent/ports/credentials.ts";
import type { LoginKeyBackup } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { GanetiUsers } from "./ganeti-users.ts";
import { QueuedLoginThrottle } from "./login-throttle.ts";
import { joinProofs } from "./join-proofs.ts";
import { ScryptQueue } from "./scrypt-queue.ts";
import { LoginKey } from "./database-login-cipher.ts";
import { LoginKeyExchange } from "./database-login-key-exchange.ts";
import { LoginKeyFiles } from "./database-login-key-files.ts";
import { ScryptPasswords } from "./password-hashing.ts";
import { clampScryptN, SCRYPT_N_MIN, ScramSha256 } from "./scram.ts";
import { LoginEncryption } from "./database-login-keyring.ts";

/** Delay after a throttled host's failed join proof. Short: many may join at once, and each waits only 15 s. */
const FAILED_PROOF_DELAY_MS = 500;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
}

/** Authentication services for users and hosts. */
export interface Credentials {
  readonly passwords: Passwords;
  readonly scram: Scram;
  readonly proofs: JoinProofs;
  /** Throttles failed authentication attempts by other hosts. */
  readonly proofThrottle: LoginThrottle;
  /** Throttles failed password logins at the REST API. */
  readonly loginThrottle: LoginThrottle;
  readonly ganetiUsers: GanetiUsers;
}

/** Creates the authentication services. `ganetiUsers` is the path of the users file, if any. */
export function createCredentials(
  { clock, log }: Deps,
  options: { readonly scryptN: number; readonly ganetiUsers: string | null },
): Credentials {
  const { scryptN } = options;
  const n = clampScryptN(scryptN);
  if (n !== scryptN) {
    const text =
      "password.scrypt_n is outside the range that lets hosts join by password; using the nearest allowed value";
    log.warn({ given: scryptN, used: n }, text);
  }
  const kdf = new ScryptQueue();
  return {
    passwords: new ScryptPasswords({ kdf }, { n }),
    // If a lower scrypt cost is configured, existing password hashes may still use it.
    scram: new ScramSha256({ kdf }, { nMin: Math.min(scryptN, SCRYPT_N_MIN) }),
    proofs: joinProofs(),
    proofThrottle: new QueuedLoginThrottle({ clock }, { penaltyMs: FAILED_PROOF_DELAY_MS }),
    loginThrottle: new QueuedLoginThrottle({ clock }),
    ganetiUsers: new GanetiUsers(
      { log },
      {
        get path() {
          return options.ganetiUsers;
        },
      },
    ),
  };
}

interface LoginKeys {
  readonly exchange: LoginKeyExchange;
  readonly backup: LoginKeyBackup;
  readonly loginsIn: (registry: Registry) => LoginEncryption;
}

export async function openLoginKeys(
  deps: Deps & { readonly transport: Transport },
  directory: string,
): Promise<LoginKeys> {
  const files = new LoginKeyFiles(directory, deps);
  await files.read();
  const exchange = new LoginKeyExchange({ ...deps, files });
  return {
    exchange,
    backup: {
      export: () => new Map(files.keys.values().map(({ id, secret }) => [id, secret.toString("base64url")])),
      import: async (texts) => {
        const keys = texts.map((text) => new LoginKey(Buffer.from(text, "base64url")));
        for (const key of keys) await files.add(key, { needed: () => new Set(keys.map(({ id }) => id)) });
      },
    },
    loginsIn: (registry) => new LoginEncryption({ registry, files, exchange, clock: deps.clock }),
  };
}
