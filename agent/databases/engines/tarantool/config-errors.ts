interface CfgError {
  readonly option?: string;
  readonly reason: string;
}

/** Matches "Incorrect value for option 'readahead': …" and "Can't set option 'wal_mode' dynamically". */
const OPTION_IN_MESSAGE = /option '([^']+)'(?:: (.*))?/s;

export function parseCfgError({ option, reason }: CfgError): Required<CfgError> {
  const [, named, rest] = OPTION_IN_MESSAGE.exec(reason) ?? [];
  return { option: option ?? named ?? "cfg", reason: (rest ?? reason).replaceAll(/\s+/g, " ") };
}
