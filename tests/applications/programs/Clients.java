// Sends a GET and a POST with each of Java's common HTTP clients, and prints the statuses: Clients.java URL
import java.net.HttpURLConnection;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.RequestBody;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.core5.http.io.support.ClassicRequestBuilder;

public class Clients {
    public static void main(String[] arguments) throws Exception {
        URI uri = URI.create(arguments[0]);
        for (String method : new String[] {"GET", "POST"}) {
            var connection = (HttpURLConnection) uri.toURL().openConnection();
            connection.setRequestMethod(method);
            System.out.println(connection.getResponseCode());

            // This client offers an upgrade to HTTP/2 with each request.
            var request = HttpRequest.newBuilder(uri).method(method, HttpRequest.BodyPublishers.noBody()).build();
            System.out.println(HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.discarding()).statusCode());

            var apache = ClassicRequestBuilder.create(method).setUri(uri).build();
            System.out.println(HttpClients.createDefault().<Integer>execute(apache, response -> response.getCode()));

            var body = method.equals("POST") ? RequestBody.create(null, "order") : null;
            var okHttp = new OkHttpClient.Builder().readTimeout(Duration.ZERO).build();
            System.out.println(okHttp.newCall(new Request.Builder().url(uri.toURL()).method(method, body).build()).execute().code());
        }
        System.exit(0);
    }
}
