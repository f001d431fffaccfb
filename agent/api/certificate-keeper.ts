import { readFile } from "node:fs/promises";
import { join } from "node:path";

import {
  CERTIFICATE_FILE,
  type CertificateOptions,
  ensureCertificate,
  factsOf,
  namesUnder,
  type TlsIdentity,
} from "#agent/api/certificate.ts";
import { CROSS_FILE, servedChain } from "#agent/api/served-chain.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ServedCertificate } from "#agent/ports/credentials.ts";
import type { ApiListener } from "#agent/ports/listen.ts";
import type { Log } from "#agent/ports/log.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { epochMs, isoSeconds, type EpochMs } from "#shared/lib/time.ts";
import { type Maker, makerOf, validityAt } from "#shared/model/api-certificate.ts";
import type { Authority } from "#shared/registry/records/cluster.ts";

const DAY_MS = 86_400_000;
/** Until one that could not be made or saved is tried again. Milliseconds. */
const RETRY_MS = 60_000;

interface Deps {
  readonly log: Log;
  readonly clock: Clock;
  /** Serves another certificate from now on. */
  readonly serve: (tls: TlsIdentity) => void;
}

interface Options extends Pick<CertificateOptions, "directory" | "hostname" | "calledBy"> {
  readonly addresses: () => readonly string[];
}

/**
 * Keeps the certificate of the REST API up to date: reads it anew when it is told to, and once a day, so that one that has expired
 * is reported, and one that the agent made itself is renewed.
 */
export class CertificateKeeper implements ServedCertificate, Disposable {
  readonly #deps: Deps;
  readonly #options: Options;
  #served: { readonly certificate: string; readonly notAfter: EpochMs; readonly maker: Maker } | null = null;
  #turn: Promise<void> = Promise.resolve();
  #daily: Disposable | null = null;
  #retry: Disposable | null = null;
  #issuer: Authority | null = null;
  #forbidden: readonly string[] = [];

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
  }

  get notAfter(): EpochMs | null {
    return this.#served?.notAfter ?? null;
  }

  /** Null while none is served. */
  get maker(): Maker | null {
    return this.#served?.maker ?? null;
  }

  /** The names that clients are configured to call, and that the cluster's CA may not sign. */
  get forbidden(): readonly string[] {
    return this.#forbidden;
  }

  namesUnder(chain: string): ReturnType<typeof namesUnder> {
    return namesUnder(chain, { ...this.#options, addresses: this.#options.addresses() });
  }

  /** Rejects as ensureCertificate does. */
  async start(): Promise<TlsIdentity> {
    const tls = await this.#read();
    this.#daily = this.#deps.clock.every(DAY_MS, () => void this.reload());
    return tls;
  }

  /** Never rejects: files that cannot be used are reported, and the former certificate is served on. */
  reload(): Promise<void> {
    this.#turn = this.#turn.then(() => this.#refresh());
    return this.#turn;
  }

  /** Has the certificate issued by this authority from now on; null: by none. Its key is in clear text. Never rejects. */
  useIssuer(issuer: Authority | null): Promise<void> {
    this.#issuer = issuer;
    return this.reload();
  }

  [Symbol.dispose](): void {
    this.#daily?.[Symbol.dispose]();
    this.#daily = null;
    this.#retry?.[Symbol.dispose]();
  }

  async #refresh(): Promise<void> {
    const { log, serve, clock } = this.#deps;
    this.#retry?.[Symbol.dispose]();
    const former = this.#served?.certificate;
    try {
      const tls = await this.#read();
      if (tls.certificate === former) return;
      serve(tls);
      log.info({}, "the api serves another certificate");
    } catch (err) {
      log.error({ err }, "the api's certificate cannot be read anew; the former one is served on");
      // Whoever mends an operator's files says so by a reload.
      if (this.#daily !== null && !isKind(err, "path_error"))
        this.#retry = clock.every(RETRY_MS, () => void this.reload());
    }
  }

  async #read(): Promise<TlsIdentity> {
    const { log, clock } = this.#deps;
    const { directory, calledBy } = this.#options;
    const now = clock.now();
    const { forbidden, isUsable } = await this.namesUnder(this.#issuer?.certificate ?? "");
    this.#forbidden = isUsable ? forbidden.filter((name) => calledBy.includes(name)) : forbidden;
    const tls = await ensureCertificate({
      ...this.#options,
      addresses: this.#options.addresses(),
      now,
      issuer: isUsable ? this.#issuer : null,
    });
    const facts = factsOf(tls.certificate, calledBy);
    const validity = validityAt(facts, now);
    if (validity !== "valid") {
      const [not_before, not_after] = [isoSeconds(facts.notBefore), isoSeconds(facts.notAfter)];
      const path = join(directory, CERTIFICATE_FILE);
      log.warn({ path, not_before, not_after }, `the api's certificate is ${validity}`);
    }
    // It is of no use once its authority has expired.
    const issuer =
      this.#issuer !== null && tls.certificate.endsWith(this.#issuer.certificate) ? this.#issuer : null;
    const notAfter = epochMs(
      Math.min(facts.notAfter, issuer === null ? Infinity : factsOf(issuer.certificate, []).notAfter),
    );
    const maker = makerOf(facts);
    const cross =
      maker === "authority" ? await readFile(join(directory, CROSS_FILE), "utf8").catch(() => "") : "";
    const certificate = servedChain(tls.certificate, cross);
    this.#served = { certificate, notAfter, maker };
    return { ...tls, certificate };
  }
}

/** Names and IP addresses under which the API can be called by its configuration. */
export function calledBy(api: {
  readonly listen: readonly ApiListener[];
  readonly advertise: readonly string[];
}): readonly string[] {
  const listened = api.listen.flatMap((listen) =>
    listen.type === "tcp" && listen.scheme === "https" ? [listen.address] : [],
  );
  const advertised = api.advertise.map((url) => new URL(url).hostname.replace(/^\[|\]$|\.$/g, ""));
  const isSomewhere = (host: string): boolean => host !== "0.0.0.0" && !/^[0:]+$/.test(host);
  // Interfaces (`%eth0`) mean something on this host only.
  return [...new Set([...listened, ...advertised])].filter(
    (host) => isSomewhere(host) && !host.includes("%"),
  );
}
