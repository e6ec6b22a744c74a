package example.bramah;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/** A JSON value: a map, a list, a string, a number, a Boolean, or null. What is missing reads as empty, 0 or false. */
record Json(Object value) {
    Json get(String name) {
        return new Json(value instanceof Map<?, ?> map ? map.get(name) : null);
    }

    String text() {
        return value == null ? "" : value.toString();
    }

    long number() {
        return value instanceof Number number ? number.longValue() : 0;
    }

    boolean isTrue() {
        return Boolean.TRUE.equals(value);
    }

    List<Json> items() {
        return value instanceof List<?> list ? list.stream().map(Json::new).toList() : List.of();
    }

    static String write(Object value) {
        if (value instanceof Map<?, ?> map) {
            return map.entrySet().stream()
                    .map(it -> write(it.getKey()) + ":" + write(it.getValue()))
                    .collect(Collectors.joining(",", "{", "}"));
        } else if (value instanceof List<?> list) {
            return list.stream().map(Json::write).collect(Collectors.joining(",", "[", "]"));
        } else if (value instanceof String text) {
            return text.chars()
                    .mapToObj(c -> c < ' ' || c == '"' || c == '\\' ? "\\u%04x".formatted(c) : Character.toString(c))
                    .collect(Collectors.joining("", "\"", "\""));
        }
        return String.valueOf(value);
    }

    /** Text that is no JSON, such as the error page of a proxy, counts as null. */
    static Json parse(String text) {
        try {
            return new Json(new Parser(text).value(0));
        } catch (IllegalArgumentException | IndexOutOfBoundsException malformed) {
            return new Json(null);
        }
    }

    private static final class Parser {
        private static final int MAX_DEPTH = 64;
        private final String text;
        private int at;

        Parser(String text) {
            this.text = text;
        }

        Object value(int depth) {
            if (depth > MAX_DEPTH) {
                throw new IllegalArgumentException();
            } else if (takes('{')) {
                var map = new LinkedHashMap<Object, Object>();
                while (!takes('}')) {
                    map.put(value(depth + 1), value(depth + 1));
                }
                return map;
            } else if (takes('[')) {
                var list = new ArrayList<Object>();
                while (!takes(']')) {
                    list.add(value(depth + 1));
                }
                return list;
            }
            return takes('"') ? string() : literal();
        }

        /** Commas and colons say nothing that the order does not, so they are skipped like blanks. */
        private boolean takes(char wanted) {
            while (" \t\r\n,:".indexOf(text.charAt(at)) >= 0) {
                at++;
            }
            boolean found = text.charAt(at) == wanted;
            at += found ? 1 : 0;
            return found;
        }

        private String string() {
            var result = new StringBuilder();
            for (char c = text.charAt(at++); c != '"'; c = text.charAt(at++)) {
                if (c == '\\' && text.charAt(at) == 'u') {
                    c = (char) Integer.parseInt(text, at + 1, at + 5, 16);
                    at += 5;
                } else if (c == '\\') {
                    c = "\b\f\n\r\t\"\\/".charAt("bfnrt\"\\/".indexOf(text.charAt(at++)));
                }
                result.append(c);
            }
            return result.toString();
        }

        private Object literal() {
            int start = at;
            while (at < text.length() && " \t\r\n,]}".indexOf(text.charAt(at)) < 0) {
                at++;
            }
            String word = text.substring(start, at);
            return switch (word) {
                case "null" -> null;
                case "true", "false" -> Boolean.valueOf(word);
                default -> new BigDecimal(word);
            };
        }
    }
}
