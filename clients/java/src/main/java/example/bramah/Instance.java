package example.bramah;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** An instance of a service. The zone may be empty. */
public record Instance(
        String address, int port, int weight, String zone, List<String> tags, Map<String, String> metadata) {
    /** An instance with the weight 1. */
    public Instance(String address, int port) {
        this(address, port, 1, "", List.of(), Map.of());
    }

    Map<String, Object> fields() {
        var fields = new HashMap<String, Object>(Map.of(
                "address", address, "port", port, "weight", weight, "zone", zone, "tags", tags, "metadata", metadata));
        fields.remove("zone", "");
        return fields;
    }

    static Instance of(Json json) {
        var metadata = new HashMap<String, String>();
        if (json.get("metadata").value() instanceof Map<?, ?> map) {
            map.forEach((key, value) -> metadata.put(key.toString(), value.toString()));
        }
        return new Instance(
                json.get("address").text(),
                (int) json.get("port").number(),
                json.get("weight").value() == null
                        ? 1
                        : (int) json.get("weight").number(),
                json.get("zone").text(),
                json.get("tags").items().stream().map(Json::text).toList(),
                metadata);
    }
}
