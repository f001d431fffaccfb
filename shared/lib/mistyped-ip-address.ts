/** Matches host names that end in a number: `127.0.40.010`, `10.1` and `0x7f.1`, but not `all.example`. */
const ENDS_IN_NUMBER = /(^|\.)(\d+|0x[0-9a-f]*)\.?$/i;

/**
 * Whether a host name would be parsed as IPv4 although it is not standard dotted decimal. Resolvers and URL parsers
 * read a leading zero as octal and so reach a different host. Valid names never end in a number (RFC 1123, section
 * 2.1).
 */
export function isMistypedAddress(host: string): boolean {
  return ENDS_IN_NUMBER.test(host) && !/^(0|[1-9]\d{0,2})(\.(0|[1-9]\d{0,2})){3}$/.test(host);
}
