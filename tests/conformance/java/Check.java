// Uses a cell through the client that openapi-generator makes of /openapi.json.

import org.openapitools.client.ApiClient;
import org.openapitools.client.api.CountersApi;
import org.openapitools.client.api.KeyspaceApi;
import org.openapitools.client.api.SessionsApi;
import org.openapitools.client.api.StatusApi;
import org.openapitools.client.model.Counter;

public class Check {
    public static void main(String[] arguments) throws Exception {
        ApiClient client = new ApiClient();
        client.updateBaseUri(arguments[0]);
        new StatusApi(client).status(null);
        new KeyspaceApi(client).keyspace(null);
        SessionsApi sessions = new SessionsApi(client);
        sessions.showSession(sessions.openSession("java", null, null, null).getId(), null);
        Counter counter = new CountersApi(client)
                .increment("app/visits", 5_000_000_000L, null, null, null, null, null, null, null, null, null);
        System.out.println("counted " + counter.getValue() + " at revision " + counter.getRevision());
    }
}
