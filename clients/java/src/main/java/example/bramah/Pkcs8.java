package example.bramah;

import java.io.ByteArrayOutputStream;
import java.security.PublicKey;
import java.util.Arrays;

/** Converts the private keys of SEC 1 and PKCS #1 to PKCS #8 (RFC 5208), the only form that the JDK reads. */
final class Pkcs8 {
    private static final int INTEGER = 0x02;
    private static final int OCTET_STRING = 0x04;
    private static final int SEQUENCE = 0x30;
    /** In DER, a length with this bit counts the bytes of the real length, which follow. */
    private static final int LONG_FORM = 0x80;

    private Pkcs8() {}

    static byte[] wrap(byte[] privateKey, PublicKey publicKey) {
        var fields = new ByteArrayOutputStream();
        fields.writeBytes(element(INTEGER, new byte[] {0}));
        fields.writeBytes(algorithm(publicKey.getEncoded()));
        fields.writeBytes(element(OCTET_STRING, privateKey));
        return element(SEQUENCE, fields.toByteArray());
    }

    /** The first field of a public key names its algorithm and curve, in fewer than 128 bytes. */
    private static byte[] algorithm(byte[] publicKey) {
        int length = Byte.toUnsignedInt(publicKey[1]);
        int start = 2 + (length < LONG_FORM ? 0 : length - LONG_FORM);
        return Arrays.copyOfRange(publicKey, start, start + 2 + publicKey[start + 1]);
    }

    private static byte[] element(int tag, byte[] contents) {
        var element = new ByteArrayOutputStream();
        element.write(tag);
        if (contents.length > 0xff) {
            element.write(LONG_FORM | 2);
            element.write(contents.length >> 8);
        } else if (contents.length >= LONG_FORM) {
            element.write(LONG_FORM | 1);
        }
        element.write(contents.length);
        element.writeBytes(contents);
        return element.toByteArray();
    }
}
