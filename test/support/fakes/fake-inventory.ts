import type { Inventory, StoragePaths } from "#agent/ports/inventory.ts";
import type { HostFacts, StoragePath } from "#shared/model/host-facts.ts";

type Listener = (facts: HostFacts) => void;

/** An `Inventory` whose facts the test sets through `facts`. Its storage directories follow `setPaths`. */
export class FakeInventory implements Inventory {
  readonly #listeners = new Set<Listener>();
  #facts: HostFacts;
  #paths: StoragePaths;

  /** `paths` defaults to the storage directories in `facts`. */
  constructor(facts: HostFacts, paths: StoragePaths = pathsOf(facts)) {
    this.#paths = paths;
    this.#facts = withStorage(facts, paths);
  }

  get facts(): HostFacts {
    return this.#facts;
  }

  set facts(facts: HostFacts) {
    this.#facts = withStorage(facts, this.#paths);
    for (const listener of this.#listeners) listener(this.#facts);
  }

  current(): HostFacts {
    return this.#facts;
  }

  async refresh(): Promise<HostFacts> {
    return this.#facts;
  }

  onChange(listener: Listener): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  setPaths(paths: StoragePaths): void {
    this.#paths = paths;
    this.facts = this.#facts;
  }

  paths(): StoragePaths {
    return this.#paths;
  }
}

function pathsOf({ live }: HostFacts): StoragePaths {
  const path = (desired: StoragePath["kind"]) => live.storage.find(({ kind }) => kind === desired)?.path;
  return {
    persistent: path("persistent") ?? "/persist",
    ephemeral: path("ephemeral") ?? "/tmp",
    bigstore: path("bigstore") ?? null,
  };
}

/** Returns the facts with their storage paths replaced and all other storage details preserved. */
function withStorage(facts: HostFacts, paths: StoragePaths): HostFacts {
  const { storage } = facts.live;
  const unknown = {
    size: null,
    free: null,
    filesystem: null,
    device: null,
    mount_point: null,
    rotational: null,
  };
  const kinds = ["persistent", "ephemeral", "bigstore"] as const;
  const directories = kinds.flatMap((kind): StoragePath[] => {
    const path = paths[kind];
    const known = storage.find((directory) => directory.kind === kind);
    return path === null ? [] : [{ ...unknown, ...known, kind, path }];
  });
  return { ...facts, live: { ...facts.live, storage: directories } };
}
