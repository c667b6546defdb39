import com.google.gson.Gson;
import io.grpc.*;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.ServerCalls;
import io.grpc.stub.StreamObserver;
import io.grpc.xds.XdsChannelCredentials;
import io.grpc.xds.XdsServerBuilder;
import io.grpc.xds.XdsServerCredentials;
import java.io.*;
import java.net.InetSocketAddress;
import java.util.*;
import java.util.concurrent.*;

/** The application of ../workload.py, on grpc-java. */
public class Workload {
  record Order(String target, String method, int count, Map<String, String> headers) {}

  static final int TIMEOUT_S = 20;
  static final Map<String, Channel> channels = new HashMap<>();
  static final Map<String, Integer> attempts = new ConcurrentHashMap<>();

  static class Text implements MethodDescriptor.Marshaller<String> {
    public InputStream stream(String text) {
      return new ByteArrayInputStream(text.getBytes());
    }

    public String parse(InputStream stream) {
      try {
        return new String(stream.readAllBytes());
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }
  }

  static MethodDescriptor<String, String> method(String path) {
    return MethodDescriptor.newBuilder(new Text(), new Text())
        .setType(MethodDescriptor.MethodType.UNARY)
        .setFullMethodName(path.substring(1))
        .build();
  }

  static Metadata.Key<String> header(String name) {
    return Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER);
  }

  static void respond(String name, Metadata headers, StreamObserver<String> response) {
    String flaky = headers.get(header("flaky"));
    boolean isOddAttempt = flaky != null && attempts.merge(flaky, 1, Integer::sum) % 2 == 1;
    if (isOddAttempt || name.equals(headers.get(header("fail")))) {
      response.onError(Status.UNAVAILABLE.withDescription("as requested").asException());
      return;
    }
    long sleepMs = Long.parseLong(Objects.requireNonNullElse(headers.get(header("sleep")), "0"));
    CompletableFuture.delayedExecutor(sleepMs, TimeUnit.MILLISECONDS).execute(() -> {
      response.onNext(name);
      response.onCompleted();
    });
  }

  static void serve(String name, String address, String mode) throws IOException {
    ServerCallHandler<String, String> handler = (call, headers) ->
        ServerCalls.<String, String>asyncUnaryCall((request, response) -> respond(name, headers, response))
            .startCall(call, headers);
    var service = ServerServiceDefinition.builder("test.Shop")
        .addMethod(method("/test.Shop/Get"), handler)
        .addMethod(method("/test.Shop/Put"), handler)
        .build();
    String host = address.split(":")[0];
    int port = Integer.parseInt(address.split(":")[1]);
    var insecure = InsecureServerCredentials.create();
    ServerBuilder<?> builder = switch (mode) {
      case "plain" -> NettyServerBuilder.forAddress(new InetSocketAddress(host, port));
      case "insecure" -> XdsServerBuilder.forPort(port, insecure);
      default -> XdsServerBuilder.forPort(port, XdsServerCredentials.create(insecure));
    };
    builder.addService(service).build().start();
  }

  static Channel connect(String target) {
    var credentials = InsecureChannelCredentials.create();
    if (target.startsWith("xds:")) {
      credentials = XdsChannelCredentials.create(credentials);
    }
    return Grpc.newChannelBuilder(target, credentials).build();
  }

  static String call(Order order) {
    var headers = new Metadata();
    order.headers().forEach((name, value) -> headers.put(header(name), value));
    Channel channel = ClientInterceptors.intercept(
        channels.computeIfAbsent(order.target(), Workload::connect),
        MetadataUtils.newAttachHeadersInterceptor(headers));
    var options = CallOptions.DEFAULT.withDeadlineAfter(TIMEOUT_S, TimeUnit.SECONDS);
    try {
      return ClientCalls.blockingUnaryCall(channel, method(order.method()), options, "");
    } catch (StatusRuntimeException error) {
      System.err.println(order.target() + ": " + error.getMessage() + ": " + error.getCause());
      return error.getStatus().getCode().name();
    }
  }

  public static void main(String[] arguments) throws IOException {
    if (arguments.length > 1) {
      serve(arguments[0], arguments[1], arguments.length > 2 ? arguments[2] : "xds");
    }
    var json = new Gson();
    var input = new Scanner(System.in);
    while (input.hasNextLine()) {
      Order order = json.fromJson(input.nextLine(), Order.class);
      var results = new ArrayList<String>();
      for (int number = 0; number < order.count(); number++) {
        results.add(call(order));
      }
      System.out.println(json.toJson(results));
    }
    System.exit(0);
  }
}
