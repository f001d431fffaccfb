/** Returns an error message if this Node version (without the `v`) is unsupported, otherwise null. */
export function nodeComplaint(version: string): string | null;
/** Returns the path of the Node 24 that npm installed with muster, or null if there is none. */
export function nodeBesideMuster(): string | null;
/** Reruns the current command with another Node binary and exits with its status. */
export function runBy(node: string): void;
