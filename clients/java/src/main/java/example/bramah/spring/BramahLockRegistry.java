package example.bramah.spring;

import example.bramah.Client;
import example.bramah.DistributedLock;
import example.bramah.NodeName;
import org.springframework.integration.support.locks.LockRegistry;

/** Locks for Spring Integration, and so for its {@code LockRegistryLeaderInitiator}. They leave no nodes behind. */
public final class BramahLockRegistry implements LockRegistry {
    private final Client client;
    private final String directory;

    /** The lock for a key is the node in this directory that has its {@link NodeName}. */
    public BramahLockRegistry(Client client, String directory) {
        this.client = client;
        this.directory = directory.endsWith("/") ? directory : directory + "/";
    }

    @Override
    public DistributedLock obtain(Object key) {
        return client.lock(directory + NodeName.of(key.toString())).ephemeral();
    }
}
