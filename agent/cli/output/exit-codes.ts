export const EXIT = { failed: 1, unhealthy: 2, timedOut: 3 } as const;

export const EXIT_CODES_HELP = `Exit codes:
  0  success
  ${EXIT.failed}  the command was invalid, was refused or failed; see standard error
  ${EXIT.unhealthy}  status --check or doctor found a problem
  ${EXIT.timedOut}  --timeout expired; submitted jobs keep running

Environment variables, which set the defaults of the common options:
  MUSTER_URL, MUSTER_USER, MUSTER_PASSWORD_FILE, MUSTER_LOGIN_TOKEN_FILE,
  MUSTER_CA`;
