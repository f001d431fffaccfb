// oxlint-disable-next-line no-restricted-imports -- reads muster's own Lua files
import { readFile } from "node:fs/promises";
import { fileURLToPath } from "node:url";

// A module is a file in lua/. It begins with `local import = ...`, names each module that it uses in `import('name')`,
// and returns its exports. The modules are linked into one text, because an isolated or external Tarantool may be unable
// to read the agent's files, and `package.loaded` belongs to the application.

const IMPORT = /^local \w+ = import\('([\w-]+)'\)$/gm;

/** Each module is compiled on its own, so it has its own locals, and errors name its file and line. */
const LOADER = `
local modules = {}
local function import(name) return modules[name] end
local function define(name, source) modules[name] = assert(loadstring(source, '=muster/' .. name .. '.lua'))(import) end
`;

/** Returns the path of a file in lua/. */
export function luaPath(name: string): string {
  return fileURLToPath(new URL(`./lua/${name}.lua`, import.meta.url));
}

/** Returns Lua that runs a module after those that it imports. Lua appended to it can call `import`. */
export async function linkModules(entry: string): Promise<string> {
  const definitions = new Map<string, string>();
  const add = async (name: string, importers: readonly string[]): Promise<void> => {
    if (importers.includes(name)) throw new Error(`Lua modules import each other: ${importers.join(", ")}`);
    if (definitions.has(name)) return;
    const source = await readFile(luaPath(name), "utf8");
    for (const [, imported = ""] of source.matchAll(IMPORT)) await add(imported, [...importers, name]);
    definitions.set(name, `define('${name}', [=====[${source}]=====])\n`);
  };
  await add(entry, []);
  return [LOADER, ...definitions.values()].join("");
}
