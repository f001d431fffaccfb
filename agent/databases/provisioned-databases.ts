// oxlint-disable-next-line no-restricted-imports -- creates, moves and removes whole directories while no database runs there
import { existsSync } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- creates, moves and removes whole directories while no database runs there
import { mkdir, readdir, rename, rm } from "node:fs/promises";
import { basename, join } from "node:path";
import { setTimeout } from "node:timers/promises";

import { Type, type Static } from "typebox";

import { StateFile } from "#agent/databases/engines/state-file.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { portBindError } from "#agent/host/supervision/port-bind-check.ts";
import { HostedDatabase } from "#shared/databases/plans/provisioning-tasks.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINES_PER_HOST_MAX } from "#shared/registry/limits.ts";

/** Poll interval and limit while waiting for a removed database to release its port. */
const POLL_INTERVAL_MS = 100;
const POLLS_MAX = 150;

const RETAINED_SUFFIX = ".former";

const Provisioned = Type.Object({ ...HostedDatabase.properties, address: Type.String() });
type Provisioned = Readonly<Static<typeof Provisioned>>;
const File = Type.Object({ databases: Type.Array(Provisioned, { maxItems: ENGINES_PER_HOST_MAX }) });

/** The databases that the cluster provisioned under the agent's directory, not those declared in settings. */
export class ProvisionedDatabases {
  readonly #file: StateFile<typeof File>;
  readonly #directory: string;

  constructor(dataDir: string) {
    this.#directory = join(dataDir, "databases");
    this.#file = new StateFile(join(this.#directory, "ordered.json"), {
      schema: File,
      defaults: { databases: [] },
    });
  }

  async settings(): Promise<readonly EngineSetting[]> {
    const { databases } = await this.#file.read();
    return databases.map((one) => this.#settingOf(one));
  }

  /** Persists a new database. Waits if one being removed holds its port; rejects if another program does. */
  async add(desired: HostedDatabase, address: string): Promise<EngineSetting> {
    const { uuid, name, engine, port } = desired;
    for (let i = 0; i < POLLS_MAX && (await this.#isPortStillHeld(desired)); i += 1)
      await setTimeout(POLL_INTERVAL_MS);
    if ((await portBindError(port, address)) !== null) {
      const reason = `port ${port} is in use by another program on the host; try again to get a different port`;
      throw new AppError("change_refused", { what: `start the database ${name}`, reason });
    }
    const entry: Provisioned = { uuid, name, engine, port, address };
    const setting = this.#settingOf(entry);
    const isNew = (await this.settings()).every((one) => one.name !== name);
    // An existing NAME.former directory holds another database's retained files.
    if (isNew && name.endsWith(RETAINED_SUFFIX)) await this.#moveAside(setting.workDir);
    await mkdir(setting.workDir, { recursive: true, mode: 0o700 }).catch((error: unknown) => {
      throw new AppError("path_error", { path: setting.workDir, cause: errorMessage(error) });
    });
    await this.#file.change(({ databases }) => ({
      databases: [...databases.filter((one) => one.uuid !== uuid), entry],
    }));
    return setting;
  }

  /** Changes the address on which a stopped database listens. */
  async move(setting: EngineSetting, address: string): Promise<EngineSetting> {
    await this.#file.change(({ databases }) => ({
      databases: databases.map((one) => (one.uuid === setting.uuid ? { ...one, address } : one)),
    }));
    return { ...setting, listen: { ...setting.listen, address } };
  }

  /**
   * Removes a stopped database. With `keeps`, its data moves to NAME.former, which is returned; data retained earlier
   * moves to NAME.former~N.
   */
  async remove(uuid: string, { keeps }: { readonly keeps: boolean }): Promise<string | null> {
    const { databases } = await this.#file.read();
    const entry = databases.find((one) => one.uuid === uuid);
    if (entry === undefined) return null;
    await this.#file.change((now) => ({ databases: now.databases.filter((one) => one.uuid !== uuid) }));
    const { workDir } = this.#settingOf(entry);
    if (!keeps) {
      await rm(workDir, { recursive: true, force: true });
      return null;
    }
    // NAME.former is also a valid name for a database, whose directory must stay.
    const isTaken = databases.some(({ name }) => name === `${entry.name}${RETAINED_SUFFIX}`);
    const former = isTaken ? await this.#numbered(workDir + RETAINED_SUFFIX) : workDir + RETAINED_SUFFIX;
    await this.#moveAside(former);
    await rename(workDir, former);
    return former;
  }

  /** Returns the paths that are named like the retained data of removed databases. */
  async formerPaths(): Promise<string[]> {
    const names = existsSync(this.#directory) ? await readdir(this.#directory) : [];
    const own = new Set((await this.#file.read()).databases.map(({ name }) => name));
    const former = names.filter(
      (name) => name.replace(/~\d+$/, "").endsWith(RETAINED_SUFFIX) && !own.has(name),
    );
    return former.map((name) => join(this.#directory, name));
  }

  async #moveAside(path: string): Promise<void> {
    if (existsSync(path)) await rename(path, await this.#numbered(path));
  }

  /** Returns the first unused directory name PATH~N for retained data. No database's name contains a tilde. */
  async #numbered(path: string): Promise<string> {
    const names = new Set(await readdir(this.#directory));
    let number = 1;
    while (names.has(`${basename(path)}~${number}`)) number += 1;
    return `${path}~${number}`;
  }

  async has(uuid: string): Promise<boolean> {
    return (await this.#file.read()).databases.some((one) => one.uuid === uuid);
  }

  /** Whether a database being removed still holds the port, the only case in which a port is assigned twice. */
  async #isPortStillHeld({ uuid, port }: HostedDatabase): Promise<boolean> {
    return (await this.#file.read()).databases.some((one) => one.port === port && one.uuid !== uuid);
  }

  #settingOf({ uuid, name, engine, port, address }: Provisioned): EngineSetting {
    const listen = { address, port };
    return { engine, name, uuid, workDir: join(this.#directory, name), listen, command: null, managed: true };
  }
}
