/** Formats an address for use in a URL, with brackets around IPv6. */
export function hostInUrl(address: string): string {
  return address.includes(":") ? `[${address}]` : address;
}
