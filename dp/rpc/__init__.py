"""gRPC and protobuf for the runner, in little memory: messages are bytes, of which it reads few fields."""
