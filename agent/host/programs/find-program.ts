// oxlint-disable-next-line no-restricted-imports -- watches only the directories of PATH
import { watch } from "node:fs";
import { access, constants } from "node:fs/promises";
import { delimiter, join } from "node:path";

/** Returns whether an executable exists, given its path or a name to look up in `PATH`. */
export async function hasProgram(program: string): Promise<boolean> {
  return (await findProgram(program)) !== null;
}

/** Calls back when a file with this name appears or changes in a directory of `PATH` that can be watched. */
export function watchProgram(program: string, listener: () => void): Disposable {
  const watchers = new DisposableStack();
  for (const directory of searchPath()) {
    try {
      const watcher = watch(directory, { persistent: false }, (_, name) => {
        if (name === program) listener();
      });
      watcher.on("error", () => watcher.close());
      watchers.defer(() => watcher.close());
    } catch {
      // PATH may name directories that do not exist.
    }
  }
  return watchers;
}

const searchPath = (): readonly string[] => (process.env["PATH"] ?? "").split(delimiter);

async function findProgram(program: string): Promise<string | null> {
  const directories = program.includes("/") ? [""] : searchPath();
  for (const directory of directories) {
    const path = directory === "" ? program : join(directory, program);
    const found = await access(path, constants.X_OK).then(
      () => true,
      () => false,
    );
    if (found) return path;
  }
  return null;
}

export async function firstProgram(
  names: readonly string[],
): Promise<{ readonly name: string; readonly path: string } | null> {
  for (const name of names) {
    const path = await findProgram(name);
    if (path !== null) return { name, path };
  }
  return null;
}
