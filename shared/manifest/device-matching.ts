import type { DocumentPath } from "#shared/contract/check-document.ts";
import { invalid } from "./draft.ts";

interface Device {
  readonly name: string | null;
}

interface Rules<T> {
  readonly path: DocumentPath;
  readonly noun: "disk" | "NIC";
  /** The fields that identify a device, strongest first. */
  readonly keys: readonly (keyof T)[];
  /** The fields that distinguish unnamed devices. */
  readonly traits: readonly (keyof T)[];
  /** Whether the devices that no entry matches are removed. */
  readonly removes: boolean;
}

/**
 * Returns, for each listed disk or NIC, the existing one that it describes; undefined for a new one. Entries that no key
 * identifies are matched in order. Throws `bad_request` if that would be a guess.
 */
export function matchDevices<T extends Device, Existing extends T>(
  listed: readonly T[],
  existing: readonly Existing[],
  { path, noun, keys, traits, removes }: Rules<T>,
): readonly (Existing | undefined)[] {
  const matches = new Map<T, Existing>();
  const unmatched = new Set(existing);
  const openEntries = (): T[] => listed.filter((entry) => !matches.has(entry));
  for (const key of keys)
    for (const [value, [entry, ...others]] of Map.groupBy(openEntries(), (one) => one[key])) {
      const [device, ...alike] = unmatched.values().filter((one) => one[key] === value);
      if (value === null || !entry || !device || others.length + alike.length > 0) continue;
      matches.set(entry, device);
      unmatched.delete(device);
    }

  const entries = openEntries();
  const areAlike = (entry: T, device?: T): boolean =>
    device?.name === entry.name && traits.every((trait) => device[trait] === entry[trait]);
  const unnamed = [...unmatched].filter(({ name }) => name === null);
  const dropsOnlyNamed =
    unnamed.length === entries.length && entries.every((one, at) => areAlike(one, unnamed[at]));
  const devices = dropsOnlyNamed ? unnamed : [...unmatched];
  const [added, dropped] = [entries.slice(devices.length), devices.slice(entries.length)];
  for (const [at, entry] of entries.entries()) {
    const device = devices[at];
    if (device === undefined) break;
    const index = listed.indexOf(entry);
    const ambiguous = (rule: string) => invalid([...path, String(index)], rule);
    const isRenamed = entry.name !== device.name;
    if (isRenamed && entry.name !== null && device.name !== null)
      throw ambiguous(
        `may be a new ${noun}, or ${device.name} renamed; first apply the list without this entry to remove ${device.name}, or with this entry unnamed to keep it`,
      );
    const resembles = (one: T): boolean => areAlike(entry, one);
    const isShifted =
      isRenamed && (index !== existing.indexOf(device) || added.some(({ name }) => name === device.name));
    const mayBeDropped = removes
      ? dropped.some((one) => resembles(one) || !resembles(device))
      : dropped.some(resembles) && !resembles(device);
    if (isShifted || mayBeDropped)
      throw ambiguous(
        `does not say which ${noun} it is; first apply the former list with a name for each ${noun}`,
      );
    matches.set(entry, device);
  }
  return listed.map((entry) => matches.get(entry));
}
