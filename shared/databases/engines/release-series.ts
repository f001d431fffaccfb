/** Returns a number that orders versions by their major and minor parts. NaN if the text has no version. */
export function seriesOf(version: string): number {
  const [, major, minor] = /(\d+)\.(\d+)/.exec(version) ?? [];
  return Number(major) * 1000 + Number(minor);
}
