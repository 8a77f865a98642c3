//! Real purchases, because their demand is uneven: many customers want the same few products.

use std::collections::BTreeMap;

/// The source of the orders. The demo prints it (see `data/README.md`).
pub const SOURCE: &str = "CDNOW data set of Fader and Hardie, 1997";

const CSV: &str = include_str!("../data/orders.csv");

/// An order of one product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// A unique number, from 1.
    pub number: i64,
    /// The customer's number.
    pub customer: i64,
    /// The product's name.
    pub product: &'static str,
    /// How many discs are ordered.
    pub quantity: i64,
}

/// All orders, by date.
pub fn all() -> Vec<Order> {
    CSV.lines().skip(1).map(parse).collect()
}

/// Columns: order_no, date, customer, product, unit_price_cents, quantity.
fn parse(line: &'static str) -> Order {
    let fields: Vec<_> = line.split(',').collect();
    let &[number, _date, customer, product, _price, quantity] = fields.as_slice() else {
        panic!("invalid line in orders.csv: {line}")
    };
    let [number, customer, quantity] =
        [number, customer, quantity].map(|field| field.parse().expect("a number in orders.csv"));
    Order { number, customer, product, quantity }
}

/// How many discs of each product are ordered in total.
pub fn demand(orders: &[Order]) -> BTreeMap<&'static str, i64> {
    let mut demand = BTreeMap::new();
    for order in orders {
        *demand.entry(order.product).or_default() += order.quantity;
    }
    demand
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_parsed_and_added_up() {
        let orders = all();
        assert_eq!((orders.len(), demand(&orders).len()), (6000, 47));
        assert_eq!(orders[1], Order { number: 2, customer: 4, product: "cd-15", quantity: 2 });
        assert_eq!(demand(&orders[1..3]), BTreeMap::from([("cd-15", 4)]));
        assert!(orders.iter().all(|order| order.quantity > 0));
    }
}
