/** The client of Bramah, a coordination service. Start with {@link example.bramah.Client#builder}. */
package example.bramah;
