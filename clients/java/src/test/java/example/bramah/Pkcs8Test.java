package example.bramah;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.Arrays;
import org.junit.jupiter.api.Test;

class Pkcs8Test {
    @Test
    void aTraditionalKeyGetsTheHeaderThatTheJdkWrites() throws Exception {
        check("EC", 256, 28);
        check("EC", 384, 25);
        check("RSA", 2048, 26);
    }

    private static void check(String algorithm, int bits, int headerBytes) throws Exception {
        var generator = KeyPairGenerator.getInstance(algorithm);
        generator.initialize(bits);
        KeyPair pair = generator.generateKeyPair();
        byte[] whole = pair.getPrivate().getEncoded();
        assertArrayEquals(whole, Pkcs8.wrap(Arrays.copyOfRange(whole, headerBytes, whole.length), pair.getPublic()));
    }
}
