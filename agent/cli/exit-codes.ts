export const EXIT = { failed: 1, unhealthy: 2, timedOut: 3 } as const;

export const EXIT_CODES_HELP = `
Exit codes:
  0  done
  ${EXIT.failed}  failed, refused, or not understood; the error output says why
  ${EXIT.unhealthy}  status --check or doctor has found something wrong
  ${EXIT.timedOut}  --timeout has run out; what was ordered goes on

Variables, for flags that are left out:
  MUSTER_URL, MUSTER_USER, MUSTER_PASSWORD_FILE, MUSTER_LOGIN_TOKEN_FILE, MUSTER_CA`;
