/** Classic BPF opcodes (Linux, networking/filter). */
const LOAD_HALF_WORD = 0x28;
const LOAD_WORD = 0x20;
const JUMP_IF_EQUAL = 0x15;
const JUMP_IF_AT_LEAST = 0x35;
const RETURN = 0x06;

/** Byte offsets of the EtherType and the IPv4 destination address in an Ethernet frame. */
const ETHER_TYPE_AT = 12;
const DESTINATION_AT = 30;
const IPV4 = 0x0800;
/** SKF_AD_OFF + SKF_AD_RANDOM: loads a random word in place of a part of the frame. */
const RANDOM_AT = 0xff_ff_f0_38;

/** Verdicts of a direct-action classifier: TC_ACT_OK and TC_ACT_SHOT. */
const PASS = 0;
const DROP = 2;

/**
 * Builds a program for `tc filter … bpf direct-action bytecode` that silently drops IPv4 packets to `destinations` and
 * a fraction of all other IPv4 packets. ARP passes, since senders would otherwise get errors.
 */
export function buildDropFilter(destinations: readonly string[], loss: number): string {
  const checks = destinations.length;
  // BPF jump offsets count skipped instructions. The last two instructions are `pass` and `drop`.
  const length = 2 + (checks > 0 ? checks + 1 : 0) + (loss > 0 ? 2 : 0) + 2;
  const program: string[] = [];
  const offsetTo = (target: "pass" | "drop"): number =>
    length - (target === "pass" ? 2 : 1) - (program.length + 1);
  const add = (code: number, ifTrue: number, ifFalse: number, value: number): void => {
    program.push(`${code} ${ifTrue} ${ifFalse} ${value}`);
  };
  add(LOAD_HALF_WORD, 0, 0, ETHER_TYPE_AT);
  add(JUMP_IF_EQUAL, 0, offsetTo("pass"), IPV4);
  if (checks > 0) add(LOAD_WORD, 0, 0, DESTINATION_AT);
  for (const address of destinations) add(JUMP_IF_EQUAL, offsetTo("drop"), 0, numberOf(address));
  if (loss > 0) {
    add(LOAD_WORD, 0, 0, RANDOM_AT);
    add(JUMP_IF_AT_LEAST, offsetTo("pass"), offsetTo("drop"), Math.round(loss * 2 ** 32));
  }
  add(RETURN, 0, 0, PASS);
  add(RETURN, 0, 0, DROP);
  return `${program.length},${program.join(",")}`;
}

function numberOf(address: string): number {
  return address.split(".").reduce((sum, part) => sum * 256 + Number(part), 0);
}
