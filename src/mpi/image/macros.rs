//! Derives the encoding of a type from a list of its fields or variants.

/// Implements [`Persist`](super::Persist). The order of the fields and the numbers of the variants
/// are part of the format.
///
/// - `struct T { a, b } rebuilt { c, d: value } if |it| condition`: the fields in `rebuilt` get
///   their defaults or the given values, and a restored value must satisfy the condition. Both
///   parts are optional.
/// - `struct T(_)`: a wrapper of one value.
/// - `enum T { 0 => A, 1 => B(x), 2 => C { y } }`
/// - `opaque T, reason`: a value fails the checkpoint.
macro_rules! persist {
    (struct $name:ident { $($field:ident),* $(,)? }
        $(rebuilt { $($rebuilt:ident $(: $new:expr)?),* $(,)? })?
        $(if |$it:ident| $is_valid:expr)?) => {
        impl $crate::image::Persist for $name {
            fn save(&self, image: &mut $crate::image::ImageWriter) {
                let Self { $($field,)* $($($rebuilt: _,)*)? } = self;
                $(image.write($field);)*
            }

            fn restore(image: &mut $crate::image::ImageReader) -> $crate::image::Restored<Self> {
                let value = Self {
                    $($field: image.read()?,)*
                    $($($rebuilt: persist!(@new $($new)?),)*)?
                };
                $(
                    let $it = &value;
                    $crate::image::require($is_valid, stringify!($name))?;
                )?
                Ok(value)
            }
        }
    };
    (struct $name:ident(_) $(if |$it:ident| $is_valid:expr)?) => {
        impl $crate::image::Persist for $name {
            fn save(&self, image: &mut $crate::image::ImageWriter) {
                image.write(&self.0);
            }

            fn restore(image: &mut $crate::image::ImageReader) -> $crate::image::Restored<Self> {
                let value = Self(image.read()?);
                $(
                    let $it = &value;
                    $crate::image::require($is_valid, stringify!($name))?;
                )?
                Ok(value)
            }
        }
    };
    (enum $name:ident {
        $($tag:literal => $variant:ident $(($($item:ident),*))? $({ $($field:ident),* })?),* $(,)?
    }) => {
        impl $crate::image::Persist for $name {
            fn save(&self, image: &mut $crate::image::ImageWriter) {
                match self {
                    $(Self::$variant $(($($item),*))? $({ $($field),* })? => {
                        <u32 as $crate::image::Persist>::save(&$tag, image);
                        $($(image.write($item);)*)?
                        $($(image.write($field);)*)?
                    })*
                }
            }

            fn restore(image: &mut $crate::image::ImageReader) -> $crate::image::Restored<Self> {
                match image.read::<u32>()? {
                    $($tag => {
                        $($(let $item = image.read()?;)*)?
                        Ok(Self::$variant $(($($item),*))? $({ $($field: image.read()?),* })?)
                    })*
                    _ => Err($crate::image::InvalidImage(stringify!($name))),
                }
            }
        }
    };
    (@new) => { Default::default() };
    (@new $value:expr) => { $value };
    (opaque $name:ident, $reason:literal) => {
        impl $crate::image::Persist for $name {
            fn save(&self, image: &mut $crate::image::ImageWriter) {
                image.reject($reason);
            }

            fn restore(_: &mut $crate::image::ImageReader) -> $crate::image::Restored<Self> {
                Err($crate::image::InvalidImage(stringify!($name)))
            }
        }
    };
}
pub(crate) use persist;
