# A module of its own, so that clients of Tidemark's API generate no code for it.
version: v2
lint:
  use: [STANDARD, COMMENT_MESSAGE, COMMENT_RPC, COMMENT_SERVICE]
  # KEDA has chosen the names of the package, the service and the messages.
  except: [PACKAGE_VERSION_SUFFIX, SERVICE_SUFFIX, RPC_REQUEST_STANDARD_NAME, RPC_RESPONSE_STANDARD_NAME, RPC_REQUEST_RESPONSE_UNIQUE]
breaking:
  use: [WIRE]
