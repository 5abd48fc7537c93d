import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Arrays;
import java.util.List;
import java.util.Random;

/** Puts and gets by two presigned addresses. At its defaults Java's client offers HTTP/2 with each request. */
public class Client {
    static final HttpClient CLIENT = HttpClient.newHttpClient();

    public static void main(String[] urls) throws Exception {
        for (int size : new int[] {5, 3_000_000}) {
            byte[] content = new byte[size];
            var withLength = HttpRequest.BodyPublishers.ofByteArray(content);
            var asStream = HttpRequest.BodyPublishers.ofInputStream(() -> new ByteArrayInputStream(content));
            for (var body : List.of(withLength, asStream)) {
                new Random().nextBytes(content);
                send(HttpRequest.newBuilder(URI.create(urls[0])).PUT(body).build());
                if (!Arrays.equals(content, send(HttpRequest.newBuilder(URI.create(urls[1])).build()))) {
                    throw new AssertionError("the object has another content");
                }
            }
        }
    }

    /** The client does not repeat a request that was broken off, and servers are killed meanwhile. */
    static byte[] send(HttpRequest request) throws Exception {
        for (int left = 5; ; left--) {
            try {
                var answer = CLIENT.send(request, HttpResponse.BodyHandlers.ofByteArray());
                if (answer.statusCode() != 200) {
                    throw new AssertionError(new String(answer.body()));
                }
                return answer.body();
            } catch (IOException error) {
                if (left == 0) {
                    throw error;
                }
            }
        }
    }
}
