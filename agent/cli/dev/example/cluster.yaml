cluster:
  failed_after_ms: 5000 # Real clusters wait a minute for a host to return.
images:
  hello:
    file: hello.mjs
    command: [/usr/bin/env, node, /run/image/hello.mjs]
scaling_groups:
  hello:
    image: hello
    min: 3
    memory: 128M
