import type { Socket } from "node:net";
import type { SecureContext } from "node:tls";

import type { ProxyConfig, Route } from "#shared/databases/proxy/control-messages.ts";
import { isTls } from "#shared/databases/proxy/first-request-detector.ts";

/** Time limit for a client's first byte, and again for its handshake. A TLS client begins at once. */
const HANDSHAKE_MS_MAX = 10_000;
const TLS_REQUIRED = "-ERR this database requires TLS; connect with rediss://\r\n";

interface Acceptor {
  readonly mode: () => Route["tls"];
  /** Starts a handshake when it is the port's turn. */
  readonly schedule: (start: () => void) => void;
  readonly serve: (plaintext: Socket) => void;
}

/** Terminates the TLS of the proxy's clients. */
export class ClientTls {
  #identity: ProxyConfig["identity"];
  #context: SecureContext | null = null;

  get hasCertificate(): boolean {
    return this.#identity !== undefined;
  }

  /** Sets the certificate for new connections. */
  use(identity: ProxyConfig["identity"]): void {
    if (identity?.certificate !== this.#identity?.certificate) this.#context = null;
    this.#identity = identity;
  }

  /** Passes a client on with its plaintext stream, or closes it. Detects TLS by the first byte. */
  accept(client: Socket, { mode, schedule, serve }: Acceptor): void {
    client.on("error", () => client.destroy());
    const decide = (): void => {
      clearTimeout(silence);
      client.off("readable", decide);
      const first = client.read() as Buffer | null;
      if (first !== null) client.unshift(first);
      if (isTls(first ?? undefined)) schedule(() => this.#handshake(client, serve));
      else if (mode() === "required") client.resume().end(TLS_REQUIRED, () => client.destroy());
      else serve(client);
    };
    const silence = setTimeout(decide, HANDSHAKE_MS_MAX);
    client.on("readable", decide).once("close", () => clearTimeout(silence));
  }

  #handshake(client: Socket, serve: (plaintext: Socket) => void): void {
    if (this.#identity === undefined || client.destroyed) return void client.destroy();
    const { createSecureContext, TLSSocket } = process.getBuiltinModule("node:tls");
    const { certificate: cert, key } = this.#identity;
    this.#context ??= createSecureContext({ cert, key, minVersion: "TLSv1.2" });
    const secure = new TLSSocket(client, { isServer: true, secureContext: this.#context });
    const deadline = setTimeout(() => secure.destroy(), HANDSHAKE_MS_MAX);
    secure.on("error", () => secure.destroy()).once("close", () => clearTimeout(deadline));
    secure.once("secure", () => {
      clearTimeout(deadline);
      serve(secure);
    });
  }
}
