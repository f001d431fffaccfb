import { access, constants } from "node:fs/promises";
import { delimiter, join } from "node:path";

/** Returns whether an executable exists, given its path or a name to look up in `PATH`. */
export async function hasProgram(program: string): Promise<boolean> {
  return (await findProgram(program)) !== null;
}

async function findProgram(program: string): Promise<string | null> {
  const directories = program.includes("/") ? [""] : (process.env["PATH"] ?? "").split(delimiter);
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
