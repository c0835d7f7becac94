//! The functions of the library: names, types of arguments and results, and how arguments are read.

use super::{Failure, Meter, Type, Value};

/// The type of an argument, or of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArgumentType {
    Any,
    Bool,
    Int,
    Uint,
    Double,
    Text,
    Bytes,
    Time,
    Duration,
    Quantity,
    Ip,
    Cidr,
    Url,
    Type,
    List,
    Map,
    Optional,
    /// A list of strings.
    Texts,
    /// The same type as that of the first argument.
    Same,
    /// The type of the items of the first argument, which is a list or an optional.
    Inner,
    /// An optional value of the first argument's type.
    OptionalSame,
    /// An optional item of the first argument.
    OptionalInner,
}

type Run = for<'a> fn(&[Value<'a>], &mut Meter) -> Result<Value<'a>, Failure>;

/// One overload of a function. The first argument of a member function is its receiver.
pub(crate) struct Function {
    pub(super) name: &'static str,
    pub(super) is_member: bool,
    args: &'static [ArgumentType],
    gives: ArgumentType,
    pub(crate) run: Run,
}

pub(super) const fn global(
    name: &'static str,
    args: &'static [ArgumentType],
    gives: ArgumentType,
    run: Run,
) -> Function {
    Function { name, is_member: false, args, gives, run }
}

pub(super) const fn member(
    name: &'static str,
    args: &'static [ArgumentType],
    gives: ArgumentType,
    run: Run,
) -> Function {
    Function { name, is_member: true, args, gives, run }
}

impl Function {
    pub(crate) fn takes_types(&self, types: &[Type]) -> bool {
        self.args.len() == types.len()
            && self.args.iter().zip(types).all(|(shape, type_)| shape.fits_type(type_))
    }

    pub(crate) fn takes(&self, values: &[Value<'_>]) -> bool {
        self.args.len() == values.len()
            && self.args.iter().zip(values).all(|(shape, value)| shape.fits(value))
    }

    /// The type of the result for arguments of these types.
    pub(crate) fn gives(&self, types: &[Type]) -> Type {
        let first = types.first().cloned().unwrap_or(Type::Any);
        let inner = || match &first {
            Type::List(inner) | Type::Optional(inner) => inner.as_ref().clone(),
            _ => Type::Any,
        };
        match self.gives {
            ArgumentType::Any => Type::Any,
            ArgumentType::Bool => Type::Bool,
            ArgumentType::Int => Type::Int,
            ArgumentType::Uint => Type::Uint,
            ArgumentType::Double => Type::Double,
            ArgumentType::Text => Type::Text,
            ArgumentType::Bytes => Type::Bytes,
            ArgumentType::Time => Type::Time,
            ArgumentType::Duration => Type::Duration,
            ArgumentType::Quantity => Type::Quantity,
            ArgumentType::Ip => Type::Ip,
            ArgumentType::Cidr => Type::Cidr,
            ArgumentType::Url => Type::Url,
            ArgumentType::Type => Type::Meta,
            ArgumentType::List => Type::list(Type::Any),
            ArgumentType::Map => Type::map(Type::Any),
            ArgumentType::Optional => Type::optional(Type::Any),
            ArgumentType::Texts => Type::list(Type::Text),
            ArgumentType::Same => first,
            ArgumentType::Inner => inner(),
            ArgumentType::OptionalSame => Type::optional(first),
            ArgumentType::OptionalInner => Type::optional(inner()),
        }
    }
}

impl ArgumentType {
    fn fits_type(self, type_: &Type) -> bool {
        match (self, type_) {
            (_, Type::Any | Type::Null) | (Self::Any, _) => true,
            (Self::Bool, Type::Bool)
            | (Self::Int, Type::Int)
            | (Self::Uint, Type::Uint)
            | (Self::Double, Type::Double)
            | (Self::Text, Type::Text)
            | (Self::Bytes, Type::Bytes)
            | (Self::Time, Type::Time)
            | (Self::Duration, Type::Duration)
            | (Self::Quantity, Type::Quantity)
            | (Self::Ip, Type::Ip)
            | (Self::Cidr, Type::Cidr)
            | (Self::Url, Type::Url)
            | (Self::Type, Type::Meta)
            | (Self::List, Type::List(_))
            | (Self::Optional, Type::Optional(_))
            | (Self::Map, Type::Map(_) | Type::Object(_)) => true,
            (Self::Texts, Type::List(item)) => Self::Text.fits_type(item),
            _ => false,
        }
    }

    fn fits(self, value: &Value<'_>) -> bool {
        matches!(
            (self, value),
            (Self::Any, _)
                | (Self::Bool, Value::Bool(_))
                | (Self::Int, Value::Int(_))
                | (Self::Uint, Value::Uint(_))
                | (Self::Double, Value::Double(_))
                | (Self::Text, Value::Text(_))
                | (Self::Bytes, Value::Bytes(_))
                | (Self::Time, Value::Time(_))
                | (Self::Duration, Value::Duration(_))
                | (Self::Quantity, Value::Quantity(_))
                | (Self::Ip, Value::Ip(_))
                | (Self::Cidr, Value::Cidr(..))
                | (Self::Url, Value::Url(_))
                | (Self::Type, Value::Type(_))
                | (Self::List | Self::Texts, Value::List(_))
                | (Self::Map, Value::Map(_))
                | (Self::Optional, Value::Optional(_))
        )
    }
}

/// The string argument at an index; the function's table entry guarantees its type.
pub(super) fn text<'b>(args: &'b [Value<'_>], index: usize) -> Result<&'b str, Failure> {
    match args.get(index) {
        Some(Value::Text(text)) => Ok(text),
        _ => Err(Failure::no_overload()),
    }
}

pub(super) fn int(args: &[Value<'_>], index: usize) -> Result<i64, Failure> {
    match args.get(index) {
        Some(Value::Int(number)) => Ok(*number),
        _ => Err(Failure::no_overload()),
    }
}

/// The items of the list argument at an index.
pub(super) fn items<'a>(
    args: &[Value<'a>],
    index: usize,
    meter: &mut Meter,
) -> Result<Vec<Value<'a>>, Failure> {
    match args.get(index) {
        Some(Value::List(list)) => {
            meter.spend(list.len() as u64)?;
            let items = list.items()?;
            items.iter().try_for_each(|item| meter.spend_value(item))?;
            Ok(items)
        }
        _ => Err(Failure::no_overload()),
    }
}

pub(super) fn count(number: usize) -> Value<'static> {
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}
