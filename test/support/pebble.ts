import { spawn, spawnSync, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { vi } from "vitest";

import { requestFromCa } from "#agent/acme/ca-requests.ts";
import { issueTestCertificate } from "./certificates.ts";
import { freePorts } from "./fleet/free-port.ts";

// Pebble, Let's Encrypt's test CA, with a DNS server of its own. Both listen only on the given address, and Pebble asks
// no other DNS server.

export const HAS_PEBBLE = spawnSync("pebble", ["-h"]).error === undefined;
/** Debian 12's Pebble has no renewal information. The versions that have it name some options differently. */
export const HAS_RENEWAL_INFO =
  HAS_PEBBLE && spawnSync("pebble-challtestsrv", ["-h"]).stderr.includes("-dnsserver");

interface Options {
  /** An existing directory for Pebble's files. */
  readonly directory: string;
  /** A loopback address to listen on. */
  readonly address: string;
  /** The address that names have unless `resolve` gives them another, and the port at which Pebble validates. */
  readonly validates: { readonly address: string; readonly port: number };
  readonly lifetimeS?: number;
}

export class Pebble implements AsyncDisposable {
  readonly directoryUrl: string;
  /** The value for `acme.ca_file`. */
  readonly caFile: string;
  readonly #options: Options;
  readonly #ports: Readonly<Record<"acme" | "management" | "dns" | "dnsManagement", number>>;
  readonly #children: ChildProcess[] = [];
  #ca = "";
  #output = "";

  private constructor(options: Options, port: number) {
    this.#options = options;
    this.#ports = { acme: port, management: port + 1, dns: port + 2, dnsManagement: port + 3 };
    this.directoryUrl = `https://${options.address}:${port}/dir`;
    this.caFile = join(options.directory, `pebble-${port}.pem`);
  }

  static async start(options: Options): Promise<Pebble> {
    const pebble = new Pebble(options, await freePorts(options.address, 4));
    await pebble.#start().catch(async (error: unknown) => {
      await pebble[Symbol.asyncDispose]();
      throw error;
    });
    return pebble;
  }

  /** How many orders Pebble has accepted. */
  get orders(): number {
    return this.#output.match(/Added order /g)?.length ?? 0;
  }

  /** How many certificates Pebble has issued. */
  get issued(): number {
    return this.#output.match(/Issued certificate serial /g)?.length ?? 0;
  }

  /** How many orders have named the certificate that they replace. */
  get replacements(): number {
    return this.#output.match(/ is a replacement of /g)?.length ?? 0;
  }

  /** Returns whether a certificate is `Valid` or `Revoked`, and the code of the reason. */
  async statusOf(serial: string): Promise<{ readonly Status: string; readonly Reason?: number }> {
    return JSON.parse(await this.#manage(`cert-status-by-serial/${serial}`));
  }

  /** Returns the root of the issued certificates, which is new at each start. */
  root(): Promise<string> {
    return this.#manage("roots/0");
  }

  async #manage(path: string): Promise<string> {
    const url = `https://${this.#at("management")}/${path}`;
    return (await requestFromCa({ directory: url, roots: [this.#ca] }, { method: "GET", url })).text;
  }

  /** Gives a name another address, or with null the default one again. */
  async resolve(name: string, address: string | null): Promise<void> {
    const post = (path: string, body: object) =>
      fetch(`http://${this.#at("dnsManagement")}/${path}`, { method: "POST", body: JSON.stringify(body) });
    await post("clear-a", { host: name });
    if (address !== null) await post("add-a", { host: name, addresses: [address] });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.#children.splice(0))
      if (child.kill("SIGKILL") && child.exitCode === null) await once(child, "exit");
  }

  async #start(): Promise<void> {
    const { address, validates, lifetimeS = 90 * 86_400 } = this.#options;
    const { certificate, key } = await issueTestCertificate({ name: "pebble", hosts: [address] });
    const [keyFile, configFile] = [`${this.caFile}.key`, `${this.caFile}.json`];
    const pebble = {
      listenAddress: this.#at("acme"),
      managementListenAddress: this.#at("management"),
      certificate: this.caFile,
      privateKey: keyFile,
      httpPort: validates.port,
      certificateValidityPeriod: lifetimeS,
      profiles: { default: { validityPeriod: lifetimeS } },
    };
    this.#ca = certificate;
    await writeFile(this.caFile, certificate);
    await writeFile(keyFile, key);
    await writeFile(configFile, JSON.stringify({ pebble }));
    this.#spawn("pebble-challtestsrv", {
      ...(HAS_RENEWAL_INFO ? { dnsserver: this.#at("dns"), doh: "" } : { dns01: this.#at("dns") }),
      management: this.#at("dnsManagement"),
      defaultIPv4: validates.address,
      // An empty value disables the listener or the record.
      ...Object.fromEntries(["http01", "https01", "tlsalpn01", "defaultIPv6"].map((flag) => [flag, ""])),
    });
    this.#spawn("pebble", { config: configFile, dnsserver: this.#at("dns"), strict: "true" });
    await vi.waitFor(() => Promise.all([this.root(), this.resolve("ready.test", null)]), 30_000);
  }

  #spawn(program: string, flags: Readonly<Record<string, string>>): void {
    const args = Object.entries(flags).map(([flag, value]) => `-${flag}=${value}`);
    const env = { PATH: process.env["PATH"], PEBBLE_VA_NOSLEEP: "1", PEBBLE_AUTHZREUSE: "0" };
    const child = spawn(program, args, { env, stdio: ["ignore", "pipe", "inherit"] });
    child.stdout.on("data", (chunk: Buffer) => (this.#output += chunk.toString()));
    this.#children.push(child);
  }

  #at(listener: "acme" | "management" | "dns" | "dnsManagement"): string {
    return `${this.#options.address}:${this.#ports[listener]}`;
  }
}
