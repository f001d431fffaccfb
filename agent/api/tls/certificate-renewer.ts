import { readFile } from "node:fs/promises";
import { join } from "node:path";

import {
  CERTIFICATE_FILE,
  type CertificateOptions,
  ensureCertificate,
  inspectCertificate,
  partitionNamesByConstraints,
  type TlsIdentity,
} from "./load-or-create-certificate.ts";
import { CROSS_FILE, servedChain } from "./certificate-chain.ts";
import { startTimer } from "#agent/lib/timeouts.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ServedCertificate } from "#agent/ports/credentials.ts";
import type { ApiListener } from "#agent/ports/listen-address.ts";
import type { Log } from "#agent/ports/log.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { epochMs, isoSeconds, type EpochMs } from "#shared/lib/time.ts";
import { type CertificateOrigin, certificateOriginOf, validityAt } from "#shared/model/api-certificate.ts";
import type { Authority } from "#shared/registry/records/cluster.ts";

const DAY_MS = 86_400_000;
/** Retry delay after failing to generate or save a certificate. */
const RETRY_MS = 60_000;

interface Deps {
  readonly log: Log;
  readonly clock: Clock;
  /** Switches the listeners to a new certificate. */
  readonly serve: (tls: TlsIdentity) => void;
}

interface Options extends Pick<CertificateOptions, "directory" | "hostname" | "apiNames"> {
  readonly addresses: () => readonly string[];
}

/** Reloads the API certificate on request and daily, to report expiry and renew agent-generated certificates. */
export class CertificateRenewer implements ServedCertificate, Disposable {
  readonly #deps: Deps;
  readonly #options: Options;
  #served: {
    readonly certificate: string;
    readonly notAfter: EpochMs;
    readonly maker: CertificateOrigin;
  } | null = null;
  #queue: Promise<void> = Promise.resolve();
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

  /** Who issued the served certificate; null if none is served. */
  get maker(): CertificateOrigin | null {
    return this.#served?.maker ?? null;
  }

  /** Configured API host names that the cluster CA's name constraints forbid. */
  get forbidden(): readonly string[] {
    return this.#forbidden;
  }

  namesUnder(chain: string): ReturnType<typeof partitionNamesByConstraints> {
    return partitionNamesByConstraints(chain, { ...this.#options, addresses: this.#options.addresses() });
  }

  /** Loads the certificate and schedules the daily reload. Rejects like `ensureCertificate`. */
  async start(): Promise<TlsIdentity> {
    const tls = await this.#read();
    this.#daily = new Loop(this.#deps, () => this.reload(), {
      everyMs: DAY_MS,
      onError: (err) => this.#deps.log.error({ err }, "failed to reload the api certificate"),
    }).start();
    return tls;
  }

  /** Reloads the certificate. Never rejects: unusable files are logged and the previous one stays in use. */
  reload(): Promise<void> {
    this.#queue = this.#queue.then(() => this.#refresh());
    return this.#queue;
  }

  /** Sets the CA, with its plaintext key, that issues the certificate; null for none. Never rejects. */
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
    const previous = this.#served?.certificate;
    try {
      const tls = await this.#read();
      if (tls.certificate === previous) return;
      serve(tls);
      log.info({}, "api certificate replaced");
    } catch (err) {
      log.error({ err }, "failed to reload the api certificate; keeping the previous one");
      // Bad operator-supplied TLS files are not retried: the operator reloads after fixing them.
      if (this.#daily !== null && !isKind(err, "path_error"))
        this.#retry = startTimer(clock, RETRY_MS, () => void this.reload());
    }
  }

  async #read(): Promise<TlsIdentity> {
    const { log, clock } = this.#deps;
    const { directory, apiNames: configuredApiNames } = this.#options;
    const now = clock.now();
    const { forbidden, isUsable } = await this.namesUnder(this.#issuer?.certificate ?? "");
    this.#forbidden = isUsable ? forbidden.filter((name) => configuredApiNames.includes(name)) : forbidden;
    const tls = await ensureCertificate({
      ...this.#options,
      addresses: this.#options.addresses(),
      now,
      issuer: isUsable ? this.#issuer : null,
    });
    const facts = inspectCertificate(tls.certificate, configuredApiNames);
    const validity = validityAt(facts, now);
    if (validity !== "valid") {
      const [not_before, not_after] = [isoSeconds(facts.notBefore), isoSeconds(facts.notAfter)];
      const path = join(directory, CERTIFICATE_FILE);
      log.warn({ path, not_before, not_after }, `api certificate is ${validity}`);
    }
    // A certificate effectively expires no later than its CA.
    const issuer =
      this.#issuer !== null && tls.certificate.endsWith(this.#issuer.certificate) ? this.#issuer : null;
    const notAfter = epochMs(
      Math.min(
        facts.notAfter,
        issuer === null ? Infinity : inspectCertificate(issuer.certificate, []).notAfter,
      ),
    );
    const maker = certificateOriginOf(facts);
    const cross =
      maker === "authority" ? await readFile(join(directory, CROSS_FILE), "utf8").catch(() => "") : "";
    const certificate = servedChain(tls.certificate, cross);
    this.#served = { certificate, notAfter, maker };
    return { ...tls, certificate };
  }
}

export function configuredApiNames(api: {
  readonly listen: readonly ApiListener[];
  readonly advertise: readonly string[];
}): readonly string[] {
  const listened = api.listen.flatMap((listen) =>
    listen.type === "tcp" && listen.scheme === "https" ? [listen.address] : [],
  );
  const advertised = api.advertise.map((url) => new URL(url).hostname.replace(/^\[|\]$|\.$/g, ""));
  const isSpecific = (host: string): boolean => host !== "0.0.0.0" && !/^[0:]+$/.test(host);
  // Scoped addresses (`%eth0`) are only meaningful on this host.
  return [...new Set([...listened, ...advertised])].filter((host) => isSpecific(host) && !host.includes("%"));
}
