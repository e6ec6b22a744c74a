package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Registers itself, and shows a setting and the instances of the service `web`. */
@SpringBootApplication
@RestController
public class Shop {
  private final Environment settings;
  private final DiscoveryClient discovery;

  Shop(Environment settings, DiscoveryClient discovery) {
    this.settings = settings;
    this.discovery = discovery;
  }

  @GetMapping("/greeting")
  String greeting() {
    return settings.getProperty("greeting");
  }

  @GetMapping("/web")
  String web() {
    var addresses = discovery.getInstances("web").stream().map(one -> one.getHost() + ":" + one.getPort());
    return String.join(" ", addresses.toList());
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }
}
